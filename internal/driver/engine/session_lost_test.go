package engine_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
)

// An UPDATE of a row that was lost in a failover would change nothing and succeed. The session's
// first write after the loss is therefore not sent, and returns ErrWriteLost.
func TestLostWriteIsReportedBeforeTheNextWrite(t *testing.T) {
	const update = "UPDATE t SET v = 2"
	exec := func(ctx context.Context, q queryer) error {
		_, err := q.ExecContext(ctx, update)
		return err
	}
	onConn := func(do func(ctx context.Context, s *stage, conn *sql.Conn) error) func(context.Context, *stage) error {
		return func(ctx context.Context, s *stage) error {
			conn := s.session()
			defer s.finish(conn)
			return do(ctx, s, conn)
		}
	}
	transact := func(ctx context.Context, begin func(context.Context, *sql.TxOptions) (*sql.Tx, error), texts ...string) error {
		tx, err := begin(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		for _, text := range texts {
			if _, err := tx.ExecContext(ctx, text); err != nil {
				return err
			}
		}
		return tx.Commit()
	}
	for name, write := range map[string]func(ctx context.Context, s *stage) error{
		"single statement": func(ctx context.Context, s *stage) error { return exec(ctx, s.db) },
		"several statements": func(ctx context.Context, s *stage) error {
			_, err := s.db.ExecContext(ctx, update+"; "+update)
			return err
		},
		"in a transaction": func(ctx context.Context, s *stage) error { return transact(ctx, s.db.BeginTx, update) },
		"with consistency=eventual": func(ctx context.Context, s *stage) error {
			return exec(helios.WithConsistency(ctx, helios.Eventual), s.db)
		},
		"in a transaction that begins with a bounded read": func(ctx context.Context, s *stage) error {
			return transact(helios.MaxStaleness(ctx, time.Hour), s.db.BeginTx, where, update)
		},
		"in a transaction that begins with a setting": func(ctx context.Context, s *stage) error {
			return transact(ctx, s.db.BeginTx, "SET LOCAL lock_timeout = '1s'", update)
		},
		"in a transaction written in SQL": onConn(func(ctx context.Context, _ *stage, conn *sql.Conn) error {
			if _, err := conn.ExecContext(ctx, "BEGIN"); err != nil {
				return err
			}
			return exec(ctx, conn)
		}),
		"on a connection pinned by another session": onConn(func(ctx context.Context, s *stage, conn *sql.Conn) error {
			s.exec(s.Context(), conn, "SET application_name = 'mine'")
			return exec(ctx, conn)
		}),
		"in a transaction on a connection pinned by another session": onConn(func(ctx context.Context, s *stage, conn *sql.Conn) error {
			s.exec(s.Context(), conn, "SET application_name = 'mine'")
			return transact(ctx, conn.BeginTx, update)
		}),
		"through pgx": onConn(func(ctx context.Context, _ *stage, conn *sql.Conn) error {
			return conn.Raw(func(dc any) error {
				c, err := dc.(interface{ Raw() driver.Conn }).Raw().(*helios.Conn).PgxConn(ctx)
				if err == nil {
					_, err = c.Exec(ctx, update)
				}
				return err
			})
		}),
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 2, "", func(s *stage) {
				session := helios.NewSession()
				ctx := helios.WithSession(s.Context(), session)
				s.Node(2).StopReplay()
				s.exec(ctx, s.db, insert)
				s.Node(1).Kill()
				s.Promote(s.Node(2))
				err := write(ctx, s)
				s.wantError("the first write after the loss", err, helios.ErrWriteLost)
				if !helios.SafeToRetry(err) {
					s.Errorf("SafeToRetry(%v) = false, want true because nothing was sent", err)
				}
				s.wantExecuted(update)
				if err := write(ctx, s); err != nil {
					s.Errorf("the second write = %v", err)
				}
				s.node(ctx, s.db)
				carried := helios.NewSession()
				carried.Advance(session.Token())
				s.node(helios.WithSession(s.Context(), carried), s.db)
			})
		})
	}
}

// Writes without a session in their context share the session of the whole *sql.DB. A lost write may
// belong to another caller, so later writes do not report the loss. Only reads do.
func TestWriteWithoutASessionContinuesAfterALoss(t *testing.T) {
	play(t, 2, "", func(s *stage) {
		s.Node(2).StopReplay()
		s.exec(s.Context(), s.db, insert)
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.exec(s.Context(), s.db, insert)
		time.Sleep(2 * time.Second)
		synctest.Wait()
		s.wantError("the first read", s.db.QueryRow(where).Scan(new(string)), helios.ErrWriteLost)
		s.node(s.Context(), s.db)
	})
}
