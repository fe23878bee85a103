package engine_test

import (
	"context"
	"database/sql"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/engine"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

// hideCommit commits a write that the primary does not show for d, as if the commit were waiting for
// a synchronous standby. Replicas show it at once. open lists the IDs of transactions that stay open.
func (s *stage) hideCommit(d time.Duration, open string) {
	s.Helper()
	before := s.Node(1).Position().LSN
	s.exec(s.Context(), s.db, insert) // its transaction ID is 701, the first of the cluster
	s.nodes().PrimarySnapshot().Forget()
	until := time.Now().Add(d)
	s.HandleFunc(func(n *pgfake.Node, sql string) (pgfake.Reply, bool) {
		hidden := time.Now().Before(until)
		switch at := n.Position().LSN; {
		case strings.Contains(sql, "pg_xact_status(xid"):
			return pgfake.Row(open), true
		case n != s.Node(1), isProbe(sql):
			return pgfake.Reply{}, false
		case sql == visible && hidden:
			return pgfake.Row(int64(before)), true
		case strings.Contains(sql, "pg_current_snapshot()::") && hidden:
			return pgfake.Row(at, at, "on", "000000010000000000000001", "600:701:"+open), true
		case strings.Contains(sql, "pg_current_snapshot()::"):
			return pgfake.Row(at, at, "on", "000000010000000000000001", "600:999:"+open), true
		default:
			return pgfake.Reply{}, false
		}
	})
}

func TestReadOnThePrimarySeesWhatTheSessionHasReadOnAReplica(t *testing.T) {
	for name, read := range sessionReads {
		for _, d := range []time.Duration{time.Millisecond, 5 * trip, time.Second} {
			t.Run(name+" "+d.String(), func(t *testing.T) {
				play(t, 2, rare, func(s *stage) {
					s.hideCommit(d, "")
					ctx := helios.WithSession(s.Context(), helios.NewSession())
					saw := s.seen(ctx, s.db)
					if newest := s.Node(1).Position().LSN; saw != newest {
						s.Fatalf("the replica shows the WAL up to %s, want %s", saw, newest)
					}
					for range 3 {
						if got := read(ctx, s); got < saw {
							s.Fatalf("a read saw the WAL up to %s, after one that saw it up to %s; log:\n%s", got, saw, s.told())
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
	for name, write := range map[string]func(s *stage, ctx context.Context){
		"single statement": func(s *stage, ctx context.Context) { s.exec(ctx, s.db, update) },
		"in a transaction": func(s *stage, ctx context.Context) {
			tx, err := s.db.BeginTx(ctx, nil)
			if err != nil {
				s.Fatal(err)
			}
			s.exec(ctx, tx, update)
			if err := tx.Commit(); err != nil {
				s.Error(err)
			}
		},
		"on a sql.Conn with state": func(s *stage, ctx context.Context) {
			conn := s.session()
			defer s.finish(conn)
			s.exec(s.Context(), conn, "SET work_mem = '1MB'")
			s.exec(ctx, conn, update)
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 2, rare, func(s *stage) {
				s.hideCommit(time.Second, "")
				until := time.Now().Add(time.Second)
				ctx := helios.WithSession(s.Context(), helios.NewSession())
				s.seen(ctx, s.db)
				write(s, ctx)
				log := s.Log()
				i := slices.IndexFunc(log, func(e pgfake.Entry) bool { return e.SQL == update })
				if log[i].At.Before(until) {
					s.Errorf("the write ran %v before the primary showed what the session had read", until.Sub(log[i].At))
				}
				s.wantExecuted(update, "n1")
			})
		})
	}
}

// A long transaction looks like a hidden commit until a replica reports that it is not committed.
func TestLongTransactionsDoNotDelayReads(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.hideCommit(0, "600,650")
		ctx := helios.WithSession(s.Context(), helios.NewSession())
		s.seen(ctx, s.db)
		s.seen(helios.Primary(ctx), s.db)
		s.exec(s.Context(), s.db, insert)
		s.node(helios.Node(ctx, "n2"), s.db)
		s.seen(ctx, s.db)
		s.within(3*trip, "read on the primary", func() { s.seen(helios.Primary(ctx), s.db) })
		s.costs(1, "the next read on the primary", func() { s.seen(helios.Primary(ctx), s.db) })
	})
}

func TestSessionThatReadsOnlyOnThePrimaryNeedsNoCheck(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.warm(insert)
		s.hideCommit(time.Hour, "")
		ctx := helios.WithSession(s.Context(), helios.NewSession())
		s.node(helios.Primary(ctx), s.db)
		s.costs(1, "read", func() { s.node(helios.Primary(ctx), s.db) })
		s.costs(1, "write", func() { s.exec(ctx, s.db, insert) })
		s.costs(1, "read after the write", func() { s.node(helios.Primary(ctx), s.db) })
	})
}

func TestHiddenCommitIsReportedAfterFailoverWait(t *testing.T) {
	play(t, 2, rare+"&failover_wait=2s", func(s *stage) {
		s.hideCommit(time.Hour, "")
		ctx := helios.WithSession(s.Context(), helios.NewSession())
		s.seen(ctx, s.db)
		begun := time.Now()
		err := s.db.QueryRowContext(helios.Primary(ctx), visible).Scan(new(int64))
		s.wantError("the read", err, helios.ErrNoPrimary)
		s.wantError("the read", err, engine.ErrHidden)
		if took := time.Since(begun); took < 2*time.Second || took > 3*time.Second {
			s.Errorf("it took %v, want 2s", took)
		}
		tx, err := s.db.BeginTx(ctx, &sql.TxOptions{})
		if err != nil {
			s.Fatal(err)
		}
		_, err = tx.ExecContext(ctx, insert)
		s.wantError("the transaction", err, engine.ErrHidden)
		if err := tx.Rollback(); err != nil {
			s.Error(err)
		}
	})
}
