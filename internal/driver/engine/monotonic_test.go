package engine_test

import (
	"context"
	"database/sql"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/wal"
)

// sessionReads are the ways in which a session can read. Each returns the result of the query
// visible.
var sessionReads = map[string]func(ctx context.Context, s *stage) wal.LSN{
	"single statement": func(ctx context.Context, s *stage) wal.LSN { return s.seen(ctx, s.db) },
	"several statements": func(ctx context.Context, s *stage) wal.LSN {
		return wal.LSN(one[int64](s, ctx, s.db, visible+"; "+visible))
	},
	"on a sql.Conn": func(ctx context.Context, s *stage) wal.LSN {
		conn := s.session()
		defer s.finish(conn)
		return s.seen(ctx, conn)
	},
	"on a sql.Conn with state": func(ctx context.Context, s *stage) wal.LSN {
		conn := s.session()
		defer s.finish(conn)
		s.exec(ctx, conn, "SET work_mem = '1MB'")
		return s.seen(ctx, conn)
	},
	"with a hint for the primary": func(ctx context.Context, s *stage) wal.LSN { return s.seen(helios.Primary(ctx), s.db) },
	"with consistency=strong": func(ctx context.Context, s *stage) wal.LSN {
		return s.seen(helios.WithConsistency(ctx, helios.Strong), s.db)
	},
	"in a transaction": func(ctx context.Context, s *stage) wal.LSN {
		return s.seenInTx(ctx, &sql.TxOptions{}, (*sql.Tx).Commit)
	},
	"in a transaction that is rolled back": func(ctx context.Context, s *stage) wal.LSN {
		return s.seenInTx(ctx, &sql.TxOptions{}, (*sql.Tx).Rollback)
	},
	"in a read-only transaction": func(ctx context.Context, s *stage) wal.LSN {
		return s.seenInTx(ctx, &sql.TxOptions{ReadOnly: true}, (*sql.Tx).Commit)
	},
	"in a read-only transaction with one snapshot that is rolled back": func(ctx context.Context, s *stage) wal.LSN {
		return s.seenInTx(ctx, &sql.TxOptions{ReadOnly: true, Isolation: sql.LevelRepeatableRead}, (*sql.Tx).Rollback)
	},
}

// seen returns the WAL position up to which a read sees data.
func (s *stage) seen(ctx context.Context, q queryer) wal.LSN {
	s.Helper()
	return wal.LSN(one[int64](s, ctx, q, visible))
}

// seenInTx is like seen, but reads in a transaction. end commits the transaction or rolls it back.
func (s *stage) seenInTx(ctx context.Context, opts *sql.TxOptions, end func(*sql.Tx) error) wal.LSN {
	s.Helper()
	tx, err := s.db.BeginTx(ctx, opts)
	if err != nil {
		s.Fatal(err)
	}
	seen := s.seen(ctx, tx)
	if err := end(tx); err != nil {
		s.Errorf("the end of the transaction: %v", err)
	}
	return seen
}

func TestReadsOfASessionAreMonotonic(t *testing.T) {
	t.Parallel() // one of the slowest tests
	for name, read := range sessionReads {
		for _, params := range []string{"balance=random", "balance=round_robin&lsn=lazy", "balance=random&default_transaction_isolation=repeatable+read"} {
			t.Run(name+" "+params, func(t *testing.T) {
				play(t, 4, rare+"&"+params, func(s *stage) {
					s.Node(3).StopReplay()
					s.exec(s.Context(), s.db, insert)
					s.Node(4).StopReplay()
					s.exec(s.Context(), s.db, insert)
					newest := s.Node(1).Position().LSN
					ctx, saw := helios.WithSession(s.Context(), helios.NewSession()), wal.LSN(0)
					for n := 0; saw < newest; n++ {
						ctx = s.newSession() //nolint:fatcontext // a new session: the old one stays on a stopped replica until the next probe
						if saw = read(ctx, s); n > 100 {
							s.Fatal("no read of 100 saw the newest state")
						}
					}
					for range 20 {
						if got := s.seen(ctx, s.db); got < saw {
							s.Fatalf("a read saw the WAL up to %s, after one that saw it up to %s; log:\n%s", got, saw, s.told())
						}
					}
				})
			})
		}
	}
}

// The token also carries the position of a session's reads to other processes.
func TestTokenIncludesTheReadsOfASession(t *testing.T) {
	play(t, 3, rare, func(s *stage) {
		s.Node(3).StopReplay()
		s.exec(s.Context(), s.db, insert)
		ctx := helios.WithSession(s.Context(), helios.NewSession())
		saw := s.seen(helios.Primary(ctx), s.db)
		for range 20 {
			if got := s.seen(withTokenOf(s, ctx), s.db); got < saw {
				s.Fatalf("a read with the token saw the WAL up to %s, want at least %s", got, saw)
			}
		}
	})
}

// Reads with a weaker level than consistency=session, and reads of a named node, do not advance the
// token. Later reads need not see the data that such reads have seen.
func TestReadsWithWeakerConsistencyDoNotAdvanceTheToken(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.exec(s.Context(), s.db, insert)
		session := helios.NewSession()
		ctx := helios.WithSession(s.Context(), session)
		for range 5 {
			s.seen(helios.WithConsistency(ctx, helios.Eventual), s.db)
			s.seen(helios.MaxStaleness(ctx, time.Hour), s.db)
			s.seen(helios.Node(ctx, "n1"), s.db)
			s.seen(helios.Node(ctx, "n2"), s.db)
			if err := s.db.PingContext(ctx); err != nil {
				s.Errorf("Ping() = %v", err)
			}
		}
		if got := session.Token(); !got.IsZero() {
			s.Errorf("the token is %v, want none", got)
		}
	})
	play(t, 2, rare+"&lsn=off&consistency=eventual", func(s *stage) {
		session := helios.NewSession()
		s.seen(helios.WithConsistency(helios.WithSession(s.Context(), session), helios.PerSession), s.db)
		if got := session.Token(); !got.IsZero() {
			s.Errorf("with lsn=off the token is %v, want none", got)
		}
	})
}

func TestTrackingReadsTakesNoRoundTrip(t *testing.T) {
	play(t, 3, rare, func(s *stage) {
		s.warm(insert)
		ctx := helios.WithSession(s.Context(), helios.NewSession())
		s.costs(1, "first read", func() { s.node(ctx, s.db) })
		s.exec(ctx, s.db, insert)
		for range 5 {
			s.costs(1, "read on a replica", func() { s.node(ctx, s.db) })
		}
		s.costs(1, "read on the primary", func() { s.node(helios.Primary(ctx), s.db) })
		s.costs(1, "read on a replica after that", func() { s.node(ctx, s.db) })
	})
}

// Reads without a session in their context share the session of the whole *sql.DB. If they advanced
// its token, all readers would have to wait for the newest state that any of them has seen.
func TestReadsWithoutASessionAreNotTracked(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.exec(s.Context(), s.db, insert)
		before := s.cluster.Token()
		for _, ctx := range []context.Context{s.Context(), helios.Primary(s.Context()), helios.WithConsistency(s.Context(), helios.Strong)} {
			s.seen(ctx, s.db)
		}
		if got := s.cluster.Token(); got != before {
			s.Errorf("token %v after reads, %v before", got, before)
		}
		for _, e := range s.Log() {
			if strings.Contains(e.SQL, "pg_last_wal_receive_lsn") && !isProbe(e.SQL) {
				s.Errorf("%s received %s", e.Node, e.SQL)
			}
		}
	})
}

// A failover may lose data that a session has only read. The next read reports that before any read
// returns older data.
func TestLossOfDataThatWasReadIsReported(t *testing.T) {
	for name, read := range sessionReads {
		t.Run(name, func(t *testing.T) {
			play(t, 3, "", func(s *stage) {
				s.Node(2).StopReplay()
				s.exec(s.Context(), s.db, insert)
				ctx := helios.WithSession(s.Context(), helios.NewSession())
				s.seen(helios.Primary(ctx), s.db)
				s.Node(1).Kill()
				s.Node(3).Kill()
				began := s.Promote(s.Node(2))
				time.Sleep(2 * time.Second)
				synctest.Wait()
				err := s.db.QueryRowContext(helios.Primary(ctx), where).Scan(new(string))
				s.wantError("the first read", err, helios.ErrWriteLost)
				if err != nil && !strings.Contains(err.Error(), "on timeline 1; timeline 2 begins at "+began.String()) {
					s.Errorf("%v, want an error that names both timelines and the switch point %s", err, began)
				}
				read(ctx, s)
				read(ctx, s)
			})
		})
	}
}
