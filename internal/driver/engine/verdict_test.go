package engine_test

import (
	"context"
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/topology"
)

func lossless(b *topology.Bulletin) { b.KeptSince = 1 }

// The positions of the last writes are unknown, and that of a session is after the switch point. Only companions
// can tell that nothing acknowledged is missing.
func TestNoLossIsReportedIfCompanionsKnowThatThereIsNone(t *testing.T) {
	for name, tt := range map[string]struct {
		params string
		alter  func(*topology.Bulletin)
		delay  time.Duration // of the bulletin, after the promotion
		want   error
	}{
		"lossless":                     {rare, lossless, 0, nil},
		"a late bulletin":              {rare, lossless, time.Second, nil},
		"a bulletin that is too late":  {rare, lossless, 8 * time.Second, helios.ErrWriteLost},
		"companions do not know":       {rare, func(*topology.Bulletin) {}, 0, helios.ErrWriteLost},
		"only a later one is lossless": {rare, func(b *topology.Bulletin) { b.KeptSince = 2 }, 0, helios.ErrWriteLost},
		"commits do not wait":          {"synchronous_commit=local", lossless, 0, helios.ErrWriteLost},
	} {
		t.Run(name, func(t *testing.T) {
			confer(t, 2, tt.params, func(c *council) {
				own := helios.WithSession(c.Context(), helios.NewSession())
				c.Node(2).StopReplay()
				c.exec(own, c.db, insert)
				c.burst(3)
				c.Node(1).Kill()
				c.Promote(c.Node(2))
				defer later(tt.delay, func() { c.say(2, "ready", 2, tt.alter) })()
				c.look()
				for _, ctx := range []context.Context{own, c.Context()} {
					c.wantError("the first read", c.db.QueryRowContext(ctx, where).Scan(new(string)), tt.want)
				}
			})
		})
	}
}

func TestReadsUseAReplicaThatHasAllAcknowledgedWritesDuringAPromotion(t *testing.T) {
	confer(t, 3, rare, func(c *council) {
		c.burst(3)
		c.Node(1).Kill()
		c.say(2, "elected", 0, func(b *topology.Bulletin) { b.Acknowledged = c.Node(2).Position().LSN })
		c.look()
		c.node(c.Context(), c.db)
	})
}

func TestReadsThroughAnotherHandleWaitForWritesOfUnknownPosition(t *testing.T) {
	play(t, 3, "", func(s *stage) {
		reader := s.db
		defer reader.Close()
		s.node(s.Context(), reader)
		s.open("")
		s.exec(s.Context(), s.db, insert)
		s.pass(time.Second)
		s.Node(1).SetLatency(0)
		s.exec(s.Context(), s.db, insert)
		s.Node(2).StopReplay()
		s.exec(s.Context(), s.db, insert) // does not ask for its position
		want := int64(s.Node(1).Position().LSN)
		s.Node(1).Kill()
		defer later(3*time.Second, func() { s.Promote(s.Node(3)) })()
		s.pass(2 * time.Second)
		for range 10 {
			if got := one[int64](s, s.Context(), reader, visible); got < want {
				s.Fatalf("a read sees the WAL up to %d, want %d", got, want)
			}
		}
	})
}

func TestAReadOnlyInTxRunsAgainUnlessItsSessionHasLostAWrite(t *testing.T) {
	for text, want := range map[string]error{where: nil, insert: helios.ErrWriteLost} {
		play(t, 2, "", func(s *stage) {
			own := helios.WithSession(s.Context(), helios.NewSession())
			s.Node(2).StopReplay()
			s.exec(s.Context(), s.db, insert)
			s.exec(helios.Primary(own), s.db, text)
			takeOver(s)
			s.pass(2 * time.Second)
			s.wantError(text, helios.InTx(own, s.db, &sql.TxOptions{ReadOnly: true}, func(ctx context.Context, tx *sql.Tx) error {
				return tx.QueryRowContext(ctx, where).Scan(new(string))
			}), want)
		})
	}
}

func TestACommitGetsAllTheTimeThatTheCallerGives(t *testing.T) {
	for limit, want := range map[time.Duration]error{time.Hour: nil, time.Second: helios.ErrOutcomeUnknown} {
		play(t, 1, "", func(s *stage) {
			ctx, cancel := context.WithTimeout(s.Context(), limit)
			defer cancel()
			tx, err := s.db.BeginTx(ctx, nil)
			if err != nil {
				s.Fatal(err)
			}
			s.exec(ctx, tx, insert)
			s.Node(1).Inject("COMMIT", 1, pgfake.Fault{Delay: time.Minute})
			s.wantError("Commit", tx.Commit(), want)
			s.pass(time.Minute)
		})
	}
}

// A transaction without an ID has written nothing. But a later read may write through a view.
func TestALostCommitOfATransactionWithoutAnID(t *testing.T) {
	const nothing = "UPDATE t SET v = 1 WHERE false"
	for last, want := range map[string]error{nothing: helios.ErrNotCommitted, where: helios.ErrOutcomeUnknown} {
		play(t, 2, "", func(s *stage) {
			s.Handle(nothing, pgfake.Reply{Tag: "UPDATE 0"})
			s.HandleFunc(func(_ *pgfake.Node, sql string) (pgfake.Reply, bool) {
				return pgfake.Row(nil, int64(1), nil, nil, "000000010000000000000001"), strings.Contains(sql, "pg_current_xact_id_if_assigned")
			})
			s.wantError(last, lostAnswers["executed, and the server lives"].lose(s, func() error {
				tx, err := s.db.Begin()
				if err != nil {
					return err
				}
				s.exec(s.Context(), tx, nothing)
				s.exec(s.Context(), tx, last)
				return tx.Commit()
			}), want)
		})
	}
}

// With resolve=all, COMMIT is sent only after the transaction ID has arrived.
func TestAWriteThatFailsBeforeItsCommitIsSentHasNoEffect(t *testing.T) {
	play(t, 2, "resolve=all", func(s *stage) {
		s.exec(s.Context(), s.db, insert)
		s.ResetLog()
		s.Node(1).Inject(insert, 1, neverExecuted)
		defer later(4*trip, func() { takeOver(s) })()
		s.exec(s.Context(), s.db, insert)
		s.wantTried(insert, 2)
		s.wantTried("COMMIT", 1)

		s.Node(2).Inject(insert, 1, pgfake.Fault{Delay: time.Second})
		ctx, cancel := context.WithTimeout(s.Context(), 3*trip)
		defer cancel()
		_, err := s.db.ExecContext(ctx, insert)
		s.wantError("an interrupted write", err, helios.ErrNotCommitted)
		s.pass(time.Minute)
		s.wantTried("COMMIT", 1)
	})
}
