package heliospgx_test

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

// primaryPool returns the pgxpool.Pool of s, which must be closed before the end of the bubble.
func (s *stage) primaryPool() *pgxpool.Pool {
	s.Helper()
	pool, err := s.pool.PrimaryPool(s.Context(), func(c *pgxpool.Config) {
		c.MaxConns, c.MaxConnLifetime, c.MaxConnIdleTime = 2, 24*time.Hour, 24*time.Hour
	})
	if err != nil {
		s.Fatal(err)
	}
	return pool
}

// The pgxpool.Pool leaves a former primary, although its connections to it still work.
func TestPrimaryPoolFollowsThePrimary(t *testing.T) {
	prepared := 0
	play(t, 2, func(s *stage) {
		ctx := s.Context()
		pool := s.primaryPool()
		defer pool.Close()
		s.Handle(insert, pgfake.Reply{Tag: "INSERT 0 1"})
		if _, err := pool.Exec(ctx, insert); err != nil {
			s.Fatal(err)
		}
		s.Promote(s.Node(2))
		s.pass(3 * time.Hour) // until the nodes were probed again
		if _, err := s.pool.Exec(ctx, insert); err != nil {
			s.Fatal(err)
		}
		if _, err := pool.Exec(ctx, insert); err != nil {
			s.Error(err)
		}
		if nodes := s.executed(insert); nodes != "n1 n2 n2" {
			s.Errorf("the writes ran on %s, want n1 n2 n2", nodes)
		}
	}, helios.WithAfterConnect(func(_ context.Context, conn *pgx.Conn) error {
		if _, ok := conn.PgConn().CustomData()["helios_node"]; ok {
			prepared++
		}
		return nil
	}))
	if prepared != 2 {
		t.Errorf("WithAfterConnect was called for %d connections of the pgxpool.Pool, want 2", prepared)
	}
}

// A read of the cluster's pool must see what the pgxpool.Pool has written before.
func TestReadsSeeWritesOfThePrimaryPool(t *testing.T) {
	for name, write := range map[string]func(ctx context.Context, pool *pgxpool.Pool) error{
		"Exec": func(ctx context.Context, pool *pgxpool.Pool) error {
			_, err := pool.Exec(ctx, insert)
			return err
		},
		"transaction": func(ctx context.Context, pool *pgxpool.Pool) error {
			return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
				_, err := tx.Exec(ctx, insert)
				return err
			})
		},
		"batch": func(ctx context.Context, pool *pgxpool.Pool) error {
			return pool.SendBatch(ctx, batch(insert, insert)).Close()
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 2, func(s *stage) {
				ctx := s.Context()
				s.Node(2).StopReplay()
				pool := s.primaryPool()
				defer pool.Close()
				s.Handle(insert, pgfake.Reply{Tag: "INSERT 0 1"})
				var name string
				if err := s.pool.QueryRow(ctx, where).Scan(&name); err != nil || name != "n2" {
					s.Errorf("before the write, a read ran on %s, %v; want n2", name, err)
				}
				if err := write(ctx, pool); err != nil {
					s.Fatal(err)
				}
				if err := s.pool.QueryRow(ctx, where).Scan(&name); err != nil || name != "n1" {
					s.Errorf("after the write, a read ran on %s, %v; want n1", name, err)
				}
			})
		})
	}
}

// byteConn returns one byte for each read.
type byteConn struct{ net.Conn }

func (c byteConn) Read(p []byte) (int, error) { return c.Conn.Read(p[:1]) }

func TestACommitIsNoticedIfItsAnswerArrivesInPieces(t *testing.T) {
	play(t, 2, func(s *stage) {
		ctx := s.Context()
		s.Node(2).StopReplay()
		s.Handle(insert, pgfake.Reply{Tag: "INSERT 0 1"})
		pool, err := s.pool.PrimaryPool(ctx, func(c *pgxpool.Config) {
			c.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := s.Dial(ctx, network, addr)
				return byteConn{conn}, err
			}
		})
		s.ok(err)
		defer pool.Close()
		conn, err := pool.Acquire(ctx)
		s.ok(err)
		defer conn.Release()
		for _, step := range []struct{ sql, node string }{{"BEGIN", ""}, {insert, "n2"}, {"COMMIT", "n1"}} {
			s.ok(conn.Conn().PgConn().Exec(ctx, step.sql).Close())
			var name string
			if err := s.pool.QueryRow(ctx, where).Scan(&name); err != nil || (step.node != "" && name != step.node) {
				s.Errorf("after %s, a read ran on %s, %v; want %s", step.sql, name, err, step.node)
			}
		}
	})
}

// Without the hook of the PrimaryPool, its connections would not go to the primary.
func TestACopyOfThePrimaryPoolWithAnotherBeforeConnectIsRefused(t *testing.T) {
	play(t, 2, func(s *stage) {
		pool := s.primaryPool()
		defer pool.Close()
		config := pool.Config()
		config.BeforeConnect = nil
		copied, err := pgxpool.NewWithConfig(s.Context(), config)
		s.ok(err)
		defer copied.Close()
		if err := copied.Ping(s.Context()); err == nil || !strings.Contains(err.Error(), "another BeforeConnect") {
			s.Errorf("Ping = %v, want an error that names BeforeConnect", err)
		}
	})
}
