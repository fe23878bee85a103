package engine_test

import (
	"context"
	"database/sql"
	"slices"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/engine"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

func TestReadOnThePrimarySeesWhatTheSessionHasReadOnAReplica(t *testing.T) {
	for name, read := range stage.SessionReads {
		for _, d := range []time.Duration{time.Millisecond, 5 * stage.Trip, time.Second} {
			t.Run(name+" "+d.String(), func(t *testing.T) {
				stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
					s.HideCommit(d, "")
					ctx := helios.WithSession(s.Context(), helios.NewSession())
					saw := s.Seen(ctx, s.DB)
					if newest := s.Node(1).Position().LSN; saw != newest {
						s.Fatalf("the replica shows the WAL up to %s, want %s", saw, newest)
					}
					for range 3 {
						if got := read(ctx, s); got < saw {
							s.Fatalf("a read saw the WAL up to %s, after one that saw it up to %s; log:\n%s", got, saw, s.Told())
						}
					}
				})
			})
		}
	}
}

// If the write did not wait, an UPDATE could miss a row that the session has read on a replica.
func TestWriteWaitsUntilThePrimaryShowsWhatTheSessionHasRead(t *testing.T) {
	const update = "UPDATE t SET v = 2"
	for name, write := range map[string]func(s *stage.Stage, ctx context.Context){
		"single statement": func(s *stage.Stage, ctx context.Context) { s.Exec(ctx, s.DB, update) },
		"in a transaction": func(s *stage.Stage, ctx context.Context) {
			tx, err := s.DB.BeginTx(ctx, nil)
			must.OK(s.T, err)
			s.Exec(ctx, tx, update)
			commit(s, tx)
		},
		"on a sql.Conn with state": func(s *stage.Stage, ctx context.Context) {
			conn := s.Session()
			defer s.Finish(conn)
			s.Exec(s.Context(), conn, "SET work_mem = '1MB'")
			s.Exec(ctx, conn, update)
		},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				s.HideCommit(time.Second, "")
				until := time.Now().Add(time.Second)
				ctx := helios.WithSession(s.Context(), helios.NewSession())
				s.Seen(ctx, s.DB)
				write(s, ctx)
				log := s.Log()
				i := slices.IndexFunc(log, func(e pgfake.Entry) bool { return e.SQL == update })
				if log[i].At.Before(until) {
					s.Errorf("the write ran %v before the primary showed what the session had read", until.Sub(log[i].At))
				}
				s.WantExecuted(update, "n1")
			})
		})
	}
}

// A long transaction looks like a hidden commit until a replica reports that it is not committed.
func TestLongTransactionsDoNotDelayReads(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.HideCommit(0, "600,650")
		ctx := helios.WithSession(s.Context(), helios.NewSession())
		s.Seen(ctx, s.DB)
		s.Seen(helios.Primary(ctx), s.DB)
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.ReadNode(helios.Node(ctx, "n2"), s.DB)
		s.Seen(ctx, s.DB)
		s.Within(3*stage.Trip, "read on the primary", func() { s.Seen(helios.Primary(ctx), s.DB) })
		s.Costs(1, "the next read on the primary", func() { s.Seen(helios.Primary(ctx), s.DB) })
	})
}

func TestSessionThatReadsOnlyOnThePrimaryNeedsNoCheck(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Warm(stage.Insert)
		s.HideCommit(time.Hour, "")
		ctx := helios.WithSession(s.Context(), helios.NewSession())
		s.ReadNode(helios.Primary(ctx), s.DB)
		s.Costs(1, "read", func() { s.ReadNode(helios.Primary(ctx), s.DB) })
		s.Costs(1, "write", func() { s.Exec(ctx, s.DB, stage.Insert) })
		s.Costs(1, "read after the write", func() { s.ReadNode(helios.Primary(ctx), s.DB) })
	})
}

func TestHiddenCommitIsReportedAfterFailoverWait(t *testing.T) {
	stage.Play(t, 2, stage.Rare+"&failover_wait=2s", func(s *stage.Stage) {
		s.HideCommit(time.Hour, "")
		ctx := helios.WithSession(s.Context(), helios.NewSession())
		s.Seen(ctx, s.DB)
		begun := time.Now()
		err := s.DB.QueryRowContext(helios.Primary(ctx), stage.Visible).Scan(new(int64))
		s.WantError("the read", err, helios.ErrNoPrimary)
		s.WantError("the read", err, engine.ErrHidden)
		if took := time.Since(begun); took < 2*time.Second || took > 3*time.Second {
			s.Errorf("it took %v, want 2s", took)
		}
		tx, err := s.DB.BeginTx(ctx, &sql.TxOptions{})
		must.OK(s.T, err)
		_, err = tx.ExecContext(ctx, stage.Insert)
		s.WantError("the transaction", err, engine.ErrHidden)
		if err := tx.Rollback(); err != nil {
			s.Error(err)
		}
	})
}
