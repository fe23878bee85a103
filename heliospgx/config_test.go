package heliospgx_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

const bothNodes = "postgres://app:hush@n1,n2/shop?sslmode=disable"

// parse returns the configuration of pgxpool for nodes of s.
func (s *stage) parse(url string) *pgxpool.Config {
	s.Helper()
	config, err := pgxpool.ParseConfig(url)
	s.ok(err)
	config.ConnConfig.DialFunc, config.ConnConfig.LookupFunc = s.Dial, s.Lookup
	return config
}

// configured returns a further pool, which must be closed before the end of the bubble.
func (s *stage) configured(config *pgxpool.Config) *heliospgx.Pool {
	s.Helper()
	pool, err := heliospgx.NewWithConfig(s.Context(), config)
	s.ok(err)
	return pool
}

func (s *stage) nodeOf(pool *heliospgx.Pool) (name string) {
	s.Helper()
	s.ok(pool.QueryRow(s.Context(), where).Scan(&name))
	return name
}

func TestAValidatorChoosesTheNodes(t *testing.T) {
	own := func(ctx context.Context, conn *pgconn.PgConn) error {
		return pgconn.ValidateConnectTargetSessionAttrsPrimary(ctx, conn)
	}
	for name, tt := range map[string]struct {
		keys      string
		validator pgconn.ValidateConnectFunc
		want      string
	}{
		"none":               {"", nil, "n2"},
		"one of pgx":         {"", pgconn.ValidateConnectTargetSessionAttrsReadWrite, "n1"},
		"of the application": {"", own, "n1"},
		"from the one URL":   {"&target_session_attrs=read-write&helios.target_session_attrs=any", nil, "n2"},
		"beside the one URL": {"&target_session_attrs=read-write&helios.target_session_attrs=any", pgconn.ValidateConnectTargetSessionAttrsPrimary, "n1"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 2, func(s *stage) {
				config := s.parse(bothNodes + tt.keys)
				if tt.validator != nil {
					config.ConnConfig.ValidateConnect = tt.validator
				}
				pool := s.configured(config)
				defer pool.Close()
				s.nodeOf(pool) // it asks the primary for the writes of the other handle
				for range 300 {
					if got := s.nodeOf(pool); got != tt.want {
						s.Fatalf("%s has answered, want %s", got, tt.want)
					}
					s.pass(100 * time.Millisecond)
				}
				if logins := s.Node(2).Counters().Opened; logins > 15 {
					s.Errorf("%d logins to the replica in half a minute", logins)
				}
			})
		})
	}
}

func TestAChangedAddressReplacesTheHostsOfTheURL(t *testing.T) {
	for _, url := range []string{"postgres://app@n2/shop", "postgres://app@n2,n3/shop", "postgres://app@n2,n3/shop?sslmode=disable"} {
		play(t, 3, func(s *stage) {
			config := s.parse(url)
			config.ConnConfig.Host = "n1"
			pool := s.configured(config)
			defer pool.Close()
			if got, limit := s.nodeOf(pool), pool.Stat().MaxConns(); got != "n1" || limit != config.MaxConns {
				s.Errorf("%s: %s has answered, and the pool has %d nodes; want only n1", url, got, limit/config.MaxConns)
			}
		})
	}
}

func TestMinConnsMayExceedMaxConns(t *testing.T) {
	play(t, 1, func(s *stage) {
		config := s.parse("postgres://app@n1/shop?sslmode=disable")
		config.MinConns, config.MaxConns = 5, 4
		pool := s.configured(config)
		defer pool.Close()
		if s.pass(time.Second); pool.Stat().TotalConns() != 4 {
			s.Errorf("%d connections, want 4", pool.Stat().TotalConns())
		}
	})
}

func TestOnPgErrorSeesErrorsAndClosesTheConnection(t *testing.T) {
	play(t, 1, func(s *stage) {
		var codes []string
		config := s.parse("postgres://app@n1/shop?sslmode=disable")
		config.ConnConfig.OnPgError = func(_ *pgconn.PgConn, e *pgconn.PgError) bool {
			codes = append(codes, e.Code)
			return e.Code != "23505"
		}
		pool := s.configured(config)
		defer pool.Close()
		s.Node(1).Inject(where, 1, pgfake.Fail("22012", "division by zero"))
		s.Node(1).Inject(insert, 1, pgfake.Fail("23505", "duplicate key"))
		pool.Exec(s.Context(), where)
		pool.Exec(s.Context(), insert)
		if s.pass(time.Second); fmt.Sprint(codes) != "[22012 23505]" || pool.Stat().TotalConns() != 0 {
			s.Errorf("OnPgError has seen %v, and %d connections are open; want both errors and none", codes, pool.Stat().TotalConns())
		}
	})
}

func TestMaxProtocolMessageBodyLenLimitsRows(t *testing.T) {
	play(t, 1, func(s *stage) {
		config := s.parse("postgres://app@n1/shop?sslmode=disable")
		config.ConnConfig.MaxProtocolMessageBodyLen = 1000
		pool := s.configured(config)
		defer pool.Close()
		s.Handle("SELECT body FROM t", pgfake.Row(strings.Repeat("x", 1000)))
		err := pool.QueryRow(s.Context(), "SELECT body FROM t").Scan(new(string))
		if _, ok := errors.AsType[*pgproto3.ExceededMaxBodyLenErr](err); !ok {
			s.Errorf("the read of a long row = %v, want an ExceededMaxBodyLenErr", err)
		}
	})
}

func TestBothAfterConnectFunctionsRunAgainAfterAReset(t *testing.T) {
	play(t, 1, func(s *stage) {
		config := s.parse("postgres://app@n1/shop?sslmode=disable&pool_max_conns=1")
		config.ConnConfig.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
			return conn.Exec(ctx, "SET search_path = shop").Close()
		}
		pool := s.configured(config)
		defer pool.Close()
		_, err := pool.Exec(s.Context(), "SET work_mem = '1MB'")
		s.ok(err)
		var path string
		if s.ok(pool.QueryRow(s.Context(), "SHOW search_path").Scan(&path)); path != "shop" {
			s.Errorf("search_path = %s after a reset, want shop", path)
		}
	})
}

func TestConnectionsOfPgxGetNoKeysOfHeliosAndEachHookOnce(t *testing.T) {
	play(t, 2, func(s *stage) {
		var calls atomic.Int32
		config := s.parse(bothNodes + "&consistency=global")
		config.AfterConnect = func(_ context.Context, conn *pgx.Conn) error {
			if conn.PgConn().CustomData()["helios_node"] != nil {
				calls.Add(1)
			}
			return nil
		}
		pool := s.configured(config)
		defer pool.Close()
		primary, err := pool.PrimaryPool(s.Context(), nil)
		s.ok(err)
		defer primary.Close()
		s.ok(primary.Ping(s.Context()))
		for _, got := range []*pgxpool.Config{pool.Config(), primary.Config()} {
			if value, ok := got.ConnConfig.RuntimeParams["consistency"]; ok {
				s.Errorf("the server would get consistency=%s", value)
			}
		}
		if calls.Load() != 1 {
			s.Errorf("%d calls of AfterConnect for one connection", calls.Load())
		}
	})
}

func TestAPoolFromTheConfigOfAnotherOneReadsOnReplicas(t *testing.T) {
	play(t, 2, func(s *stage) {
		first := s.configured(s.parse(bothNodes + "&consistency=eventual"))
		defer first.Close()
		second := s.configured(first.Config())
		defer second.Close()
		s.nodeOf(second)
		s.pass(time.Second)
		if got := s.nodeOf(second); got != "n2" {
			s.Errorf("%s has answered a read, want the replica", got)
		}
	})
}

func TestCloseDoesNotWaitForTheIdleConnectionsOfADB(t *testing.T) {
	play(t, 2, func(s *stage) {
		before := s.sockets()
		pool := s.configured(s.parse(bothNodes))
		db := heliospgx.OpenDBFromPool(pool)
		defer db.Close()
		s.ok(db.Ping())
		pool.Close()
		s.pass(time.Second)
		if n := s.sockets(); n != before {
			s.Errorf("%d sockets are open, want %d", n, before)
		}
	})
}
