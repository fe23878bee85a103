package ledger_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// An UPDATE of a row that was lost in a failover would change nothing and succeed. The session's
// first write after the loss is therefore not sent, and returns ErrWriteLost.
func TestLostWriteIsReportedBeforeTheNextWrite(t *testing.T) {
	const update = "UPDATE t SET v = 2"
	exec := func(ctx context.Context, q stage.Queryer) error {
		_, err := q.ExecContext(ctx, update)
		return err
	}
	onConn := func(do func(ctx context.Context, s *stage.Stage, conn *sql.Conn) error) func(context.Context, *stage.Stage) error {
		return func(ctx context.Context, s *stage.Stage) error {
			conn := s.Session()
			defer s.Finish(conn)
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
	for name, write := range map[string]func(ctx context.Context, s *stage.Stage) error{
		"single statement": func(ctx context.Context, s *stage.Stage) error { return exec(ctx, s.DB) },
		"several statements": func(ctx context.Context, s *stage.Stage) error {
			_, err := s.DB.ExecContext(ctx, update+"; "+update)
			return err
		},
		"in a transaction": func(ctx context.Context, s *stage.Stage) error { return transact(ctx, s.DB.BeginTx, update) },
		"with consistency=eventual": func(ctx context.Context, s *stage.Stage) error {
			return exec(helios.WithConsistency(ctx, helios.Eventual), s.DB)
		},
		"in a transaction that begins with a bounded read": func(ctx context.Context, s *stage.Stage) error {
			return transact(helios.MaxStaleness(ctx, time.Hour), s.DB.BeginTx, stage.Where, update)
		},
		"in a transaction that begins with a setting": func(ctx context.Context, s *stage.Stage) error {
			return transact(ctx, s.DB.BeginTx, "SET LOCAL lock_timeout = '1s'", update)
		},
		"in a transaction written in SQL": onConn(func(ctx context.Context, _ *stage.Stage, conn *sql.Conn) error {
			if _, err := conn.ExecContext(ctx, "BEGIN"); err != nil {
				return err
			}
			return exec(ctx, conn)
		}),
		"on a connection pinned by another session": onConn(func(ctx context.Context, s *stage.Stage, conn *sql.Conn) error {
			s.Exec(s.Context(), conn, "SET application_name = 'mine'")
			return exec(ctx, conn)
		}),
		"in a transaction on a connection pinned by another session": onConn(func(ctx context.Context, s *stage.Stage, conn *sql.Conn) error {
			s.Exec(s.Context(), conn, "SET application_name = 'mine'")
			return transact(ctx, conn.BeginTx, update)
		}),
		"through pgx": onConn(func(ctx context.Context, _ *stage.Stage, conn *sql.Conn) error {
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
			stage.Play(t, 2, "", func(s *stage.Stage) {
				session := helios.NewSession()
				ctx := helios.WithSession(s.Context(), session)
				s.Node(2).StopReplay()
				s.Exec(ctx, s.DB, stage.Insert)
				s.Node(1).Kill()
				s.Promote(s.Node(2))
				err := write(ctx, s)
				s.WantError("the first write after the loss", err, helios.ErrWriteLost)
				if !helios.SafeToRetry(err) {
					s.Errorf("SafeToRetry(%v) = false, want true because nothing was sent", err)
				}
				s.WantExecuted(update)
				if err := write(ctx, s); err != nil {
					s.Errorf("the second write = %v", err)
				}
				s.ReadNode(ctx, s.DB)
				carried := helios.NewSession()
				carried.Advance(session.Token())
				s.ReadNode(helios.WithSession(s.Context(), carried), s.DB)
			})
		})
	}
}

// Writes without a session in their context share the session of the whole *sql.DB. A lost write may
// belong to another caller, so later writes do not report the loss. Only reads do.
func TestWriteWithoutASessionContinuesAfterALoss(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		s.Node(2).StopReplay()
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.Exec(s.Context(), s.DB, stage.Insert)
		time.Sleep(2 * time.Second)
		synctest.Wait()
		s.WantError("the first read", s.DB.QueryRow(stage.Where).Scan(new(string)), helios.ErrWriteLost)
		s.ReadNode(s.Context(), s.DB)
	})
}

func TestAProgramThatOnlyWritesLearnsOfALossFromAnyRead(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		s.Node(2).StopReplay()
		s.Exec(s.Context(), s.DB, stage.Insert)
		stage.TakeOver(s)
		for range 100 {
			s.Exec(s.Context(), s.DB, stage.Insert)
			s.Pass(time.Minute)
		}
		_, err := s.DB.Exec("SELECT 1")
		s.WantError("the read", err, helios.ErrWriteLost)
	})
}

func TestLostWriteIsReportedOncePerSession(t *testing.T) {
	stage.Play(t, 3, "", func(s *stage.Stage) {
		s.ReadNode(s.Context(), s.DB)
		kept, lost := helios.WithSession(s.Context(), helios.NewSession()), helios.WithSession(s.Context(), helios.NewSession())
		s.Exec(kept, s.DB, stage.Insert)
		time.Sleep(stage.Trip)
		s.Node(2).StopReplay()
		s.Node(3).StopReplay()
		s.Exec(lost, s.DB, stage.Insert)
		time.Sleep(2 * time.Second)
		s.Node(1).Kill()
		time.Sleep(2 * time.Second)
		s.Promote(s.Node(2))
		time.Sleep(2 * time.Second)
		if got := s.ReadNode(kept, s.DB); got == "n1" {
			s.Errorf("a read went to %s", got)
		}
		err := s.DB.QueryRowContext(lost, stage.Where).Scan(new(string))
		s.WantError("the first read after the loss", err, helios.ErrWriteLost)
		s.ReadNode(lost, s.DB)
		s.ReadNode(lost, s.DB)
		err = s.DB.QueryRow(stage.Where).Scan(new(string))
		s.WantError("the first read without a session", err, helios.ErrWriteLost)
		s.ReadNode(s.Context(), s.DB)
		if got := s.Driver.Stats().WritesLost; got != 2 {
			s.Errorf("WritesLost = %d, want 2", got)
		}
		s.Exec(lost, s.DB, stage.Insert)
		if token := stage.TokenOf(lost); token.Timeline != 2 {
			s.Errorf("token %v after a write on the new primary", token)
		}
		s.ReadNode(lost, s.DB)
	})
}

func TestExplainLeavesALossToBeReported(t *testing.T) {
	stage.Play(t, 3, stage.Rare, func(s *stage.Stage) {
		session := helios.NewSession()
		ctx := helios.WithSession(s.Context(), session)
		s.ReadNode(ctx, s.DB)
		view := s.NodeSet().Latest()
		session.Advance(helios.Token{SystemID: view.SystemID, Timeline: view.Timeline, LSN: view.Nodes[0].CurrentLSN + 1<<20})
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.NodeSet().ProbeAll()
		time.Sleep(time.Second)
		synctest.Wait()
		for range 2 {
			_, err := s.Driver.Explain(ctx, stage.Where)
			s.WantError("Explain", err, helios.ErrWriteLost)
		}
		s.WantError("the read", s.DB.QueryRowContext(ctx, stage.Where).Scan(new(string)), helios.ErrWriteLost)
		if got := s.ReadNode(ctx, s.DB); got == "" {
			s.Error("the read after the reported loss returned no node")
		}
	})
}
