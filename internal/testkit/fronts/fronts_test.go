package fronts_test

import (
	"maps"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func newCluster(t *testing.T, replicas int) *pgtest.Cluster {
	t.Helper()
	c := pgtest.New(t, pgtest.Options{Replicas: replicas})
	if c.TLS() != nil {
		t.Skip("the fronts do not use TLS")
	}
	return c
}

// connect opens a connection with pgx. The parameter name may be nil.
func connect(t *testing.T, addr string, name *fronts.Name) *pgx.Conn {
	t.Helper()
	cfg, err := pgx.ParseConfig("postgres://postgres@" + addr + "/postgres?sslmode=disable&default_query_exec_mode=simple_protocol")
	pgtest.OK(t, err)
	if name != nil {
		cfg.LookupFunc = name.Lookup
	}
	conn, err := pgx.ConnectConfig(pgtest.Context(t), cfg)
	pgtest.OK(t, err)
	t.Cleanup(func() { conn.Close(t.Context()) })
	return conn
}

func ask(t *testing.T, conn *pgx.Conn, query string) (answer string) {
	t.Helper()
	pgtest.OK(t, conn.QueryRow(pgtest.Context(t), query).Scan(&answer))
	return answer
}

func TestPgBouncerChangesBackendsOnlyInTransactionMode(t *testing.T) {
	tier.CI(t)
	c := newCluster(t, 0)
	for name, tt := range map[string]struct {
		pooler         fronts.PgBouncer
		mode, prepared string // as the pooler reports them
	}{
		"old, transaction": {fronts.PgBouncer{Old: true}, "", ""},
		"old, session":     {fronts.PgBouncer{Old: true, Session: true}, "", ""},
		"new, transaction": {fronts.PgBouncer{}, "transaction", "200"},
		"new, unprepared":  {fronts.PgBouncer{Unprepared: true}, "transaction", "0"},
		"new, session":     {fronts.PgBouncer{Session: true}, "session", "200"},
	} {
		t.Run(name, func(t *testing.T) {
			if !fronts.ReportsMode() {
				tt.mode, tt.prepared = "", ""
			}
			addr := tt.pooler.Start(t, c.Primary().Addr())
			conn, other := connect(t, addr, nil), connect(t, addr, nil)
			mode, prepared := conn.PgConn().ParameterStatus("pgbouncer.pool_mode"), conn.PgConn().ParameterStatus("pgbouncer.max_prepared_statements")
			if mode != tt.mode || (!tt.pooler.Session && prepared != tt.prepared) {
				t.Errorf("reported mode %q and max_prepared_statements %q, want %q and %q", mode, prepared, tt.mode, tt.prepared)
			}
			// The pool has at least two backends after a query during an open transaction.
			const pid = "SELECT pg_backend_pid()::text"
			tx, err := other.Begin(t.Context())
			pgtest.OK(t, err)
			first := ask(t, conn, pid)
			pgtest.OK(t, tx.Rollback(t.Context()))
			second, third := ask(t, conn, pid), ask(t, conn, pid)
			changed := second != first || third != first
			if changed == tt.pooler.Session {
				t.Errorf("backend changed: %t, want %t", changed, !changed)
			}
		})
	}
}

const serverAddr = "SELECT '127.0.0.1:' || inet_server_port()"

// wantServers checks which servers new connections to addr reach.
func wantServers(t *testing.T, addr string, name *fronts.Name, want ...string) {
	t.Helper()
	reached := map[string]bool{}
	for range 4 {
		reached[ask(t, connect(t, addr, name), serverAddr)] = true
	}
	if got := slices.Sorted(maps.Keys(reached)); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Errorf("connections reached %v, want %v", got, want)
	}
}

func TestConnectionsReachTheChosenServers(t *testing.T) {
	tier.CI(t)
	c := newCluster(t, 1)
	a, b := c.Nodes[0].Addr(), c.Nodes[1].Addr()
	t.Run("HAProxy", func(t *testing.T) {
		addr := fronts.Addr(t)
		h := fronts.StartHAProxy(t, fronts.Listener{Addr: addr, Servers: []string{a, b}})
		wantServers(t, addr, nil, a, b)
		h.Route(t, addr, a)
		kept := connect(t, addr, nil)
		h.Route(t, addr, b)
		wantServers(t, addr, nil, b)
		if got := ask(t, kept, serverAddr); got != a {
			t.Errorf("after Route the old connection reaches %s, want %s", got, a)
		}
		h.RouteAndCut(t, addr, b)
		if kept.Ping(t.Context()) == nil {
			t.Error("after RouteAndCut the old connection works, want an error")
		}
	})
	t.Run("name", func(t *testing.T) {
		name := fronts.StartName(t, a, b)
		wantServers(t, name.Addr, name, a, b)
		name.Publish(b)
		wantServers(t, name.Addr, name, b)
	})
}
