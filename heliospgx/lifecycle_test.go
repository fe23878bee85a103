package heliospgx_test

import (
	"context"
	"crypto/tls"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

func (s *stage) ok(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// sockets returns the number of open connections of all nodes.
func (s *stage) sockets() (n int) {
	s.pass(5 * trip)
	for _, node := range s.Nodes() {
		n += node.Counters().Open
	}
	return n
}

func TestCloseWaitsForATransaction(t *testing.T) {
	play(t, 2, func(s *stage) {
		ctx := s.Context()
		s.Handle(insert, pgfake.Reply{Tag: "INSERT 0 1"})
		tx, err := s.pool.Begin(ctx)
		s.ok(err)
		closed := make(chan time.Time)
		go func() {
			s.pool.Close()
			closed <- time.Now()
		}()
		s.pass(time.Minute)
		if err := s.pool.Ping(ctx); !errors.Is(err, helios.ErrClosed) {
			s.Errorf("Ping during Close = %v, want ErrClosed", err)
		}
		_, err = tx.Exec(ctx, insert)
		s.ok(errors.Join(err, tx.Commit(ctx)))
		if committed := time.Now(); (<-closed).Before(committed) || s.sockets() != 0 {
			s.Errorf("Close has returned before the commit, or has left %d connections", s.sockets())
		}
	})
}

func TestCloseOfTheDBLetsStatementsAndTransactionsEnd(t *testing.T) {
	play(t, 2, func(s *stage) {
		ctx, db := s.Context(), s.pool.DB()
		s.Handle(insert, pgfake.Reply{Tag: "INSERT 0 1"})
		tx, err := db.BeginTx(ctx, nil)
		s.ok(err)
		s.Node(1).Inject(insert, 1, pgfake.Fault{Delay: 5 * time.Second})
		running, listening := make(chan error), make(chan error)
		go func() {
			_, err := db.ExecContext(ctx, insert)
			running <- err
		}()
		go func() {
			listening <- helios.Listen(ctx, db, "jobs", func(context.Context, helios.Notification) error { return nil })
		}()
		s.pass(time.Second)
		s.ok(db.Close())
		if err := <-listening; !errors.Is(err, helios.ErrClosed) {
			s.Errorf("Listen = %v, want ErrClosed", err)
		}
		s.ok(<-running)
		_, err = tx.ExecContext(ctx, insert)
		s.ok(errors.Join(err, tx.Commit()))
		if n := s.sockets(); n != 0 {
			s.Errorf("%d connections are open after the last transaction", n)
		}
	})
}

func TestResetReplacesIdleAndAcquiredConnections(t *testing.T) {
	play(t, 1, func(s *stage) {
		ctx := s.Context()
		tx, err := s.pool.Begin(ctx)
		s.ok(err)
		_, err = tx.Exec(ctx, where)
		s.ok(errors.Join(err, s.pool.Ping(ctx)))
		s.pool.Reset()
		during := s.pool.Stat().TotalConns()
		s.ok(tx.Commit(ctx))
		if after := s.pool.Stat().TotalConns(); during != 1 || after != 0 {
			s.Errorf("%d connections after Reset and %d after the transaction, want 1 and 0", during, after)
		}
		s.ok(s.pool.Ping(ctx))
	})
}

func TestAHijackedConnectionLeavesThePool(t *testing.T) {
	play(t, 2, func(s *stage) {
		ctx := s.Context()
		s.Handle(insert, pgfake.Reply{Tag: "INSERT 0 1"})
		s.Node(2).StopReplay()
		c, err := s.pool.Acquire(ctx)
		s.ok(err)
		conn := c.Hijack()
		defer conn.Close(ctx)
		_, err = conn.Exec(ctx, insert)
		s.ok(err)
		var name string
		if err := s.pool.QueryRow(ctx, where).Scan(&name); err != nil || name != "n1" {
			s.Errorf("after the write, a read ran on %s, %v; want n1", name, err)
		}
		s.pool.Close()
		s.ok(conn.Ping(ctx))
	})
}

func TestAFunctionThatRefusesEveryConnectionFailsTheStatement(t *testing.T) {
	refusals := 0
	play(t, 1, func(s *stage) {
		refusals = 2
		s.ok(s.pool.Ping(s.Context()))
		refusals = 1000
		if err := s.pool.Ping(s.Context()); err == nil || refusals != 1000-17 {
			s.Errorf("Ping = %v after %d refusals, want an error after 17", err, 1000-refusals)
		}
	}, helios.WithPrepareConn(func(context.Context, *pgx.Conn) (bool, error) {
		refusals--
		return refusals < 0, nil
	}))
}

func TestPrimaryPoolRefusesChangesThatItWouldDrop(t *testing.T) {
	play(t, 2, func(s *stage) {
		for name, change := range map[string]func(*pgxpool.Config){
			"Host":      func(c *pgxpool.Config) { c.ConnConfig.Host = "n2" },
			"Port":      func(c *pgxpool.Config) { c.ConnConfig.Port++ },
			"Fallbacks": func(c *pgxpool.Config) { c.ConnConfig.Fallbacks = nil },
			"TLSConfig": func(c *pgxpool.Config) { c.ConnConfig.TLSConfig = &tls.Config{} },
		} {
			if pool, err := s.pool.PrimaryPool(s.Context(), change); err == nil {
				pool.Close()
				s.Errorf("PrimaryPool has accepted another %s", name)
			}
		}
	})
}

func TestStatCountsWhatTheKeysOfPgxpoolCause(t *testing.T) {
	playWith(t, 1, "&pool_max_conns=3&pool_min_idle_conns=1&pool_max_conn_idle_time=1m&pool_max_conn_lifetime=10m&pool_health_check_period=100ms", func(s *stage) {
		ctx := s.Context()
		var open []pgx.Tx
		for i := range 3 {
			s.pass(time.Second)
			if idle := s.pool.Stat().IdleConns(); idle < 1 {
				s.Errorf("no connection is idle while %d are in use", i)
			}
			tx, err := s.pool.Begin(ctx)
			s.ok(err)
			_, err = tx.Exec(ctx, where)
			s.ok(err)
			open = append(open, tx)
		}
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		s.pool.Ping(short)
		for _, tx := range open {
			s.ok(tx.Commit(ctx))
		}
		s.pass(11 * time.Minute)
		st := s.pool.Stat()
		got := [...]int64{st.CanceledAcquireCount(), st.MaxIdleDestroyCount(), st.MaxLifetimeDestroyCount(), int64(st.IdleConns())}
		if want := [...]int64{1, 2, 1, 1}; got != want || st.AcquireDuration() < time.Second {
			s.Errorf("canceled, unused, expired, idle = %v after %v; want %v", got, st.AcquireDuration(), want)
		}
	})
}
