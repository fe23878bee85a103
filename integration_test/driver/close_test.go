package driver_test

import (
	"context"
	"database/sql"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// sockets returns the number of open sockets of this process, or -1 where /proc is missing.
func sockets() int {
	fds, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return -1
	}
	n := 0
	for _, fd := range fds {
		if to, err := os.Readlink("/proc/self/fd/" + fd.Name()); err == nil && strings.HasPrefix(to, "socket:") {
			n++
		}
	}
	return n
}

// noDriverConnections tests that pgtest is the only client connected to a server.
const noDriverConnections = `SELECT NOT EXISTS (SELECT FROM pg_stat_activity
	WHERE backend_type = 'client backend' AND application_name <> 'pgtest')`

// Close ends all goroutines and connections of the handle, whatever it was used for.
func TestCloseEndsAllGoroutinesAndConnections(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2, Shared: true})
	for name, use := range map[string]func(t *testing.T, ctx context.Context, db *sql.DB){
		"never used": func(*testing.T, context.Context, *sql.DB) {},
		"pinged":     func(t *testing.T, ctx context.Context, db *sql.DB) { pgtest.OK(t, db.PingContext(ctx)) },
		"idle": func(t *testing.T, ctx context.Context, db *sql.DB) {
			for range 20 {
				harness.Exec(t, ctx, db, "SELECT pg_backend_pid()")
			}
		},
		"with a session pinned": func(t *testing.T, ctx context.Context, db *sql.DB) {
			s, err := db.Conn(ctx)
			pgtest.OK(t, err)
			harness.Exec(t, ctx, s, "SET work_mem = '5MB'")
		},
		"with a transaction open": func(t *testing.T, ctx context.Context, db *sql.DB) {
			tx := beginTx(t, ctx, db, nil)
			harness.Exec(t, ctx, tx, "CREATE TABLE never (n int)")
		},
		"with rows open": func(t *testing.T, ctx context.Context, db *sql.DB) {
			rows, err := db.QueryContext(ctx, "SELECT * FROM generate_series(1, 1000000)")
			pgtest.OK(t, err)
			rows.Next()
		},
	} {
		t.Run(name, func(t *testing.T) {
			goroutines, open := runtime.NumGoroutine(), sockets()
			db, err := sql.Open("helios", c.DSN())
			pgtest.OK(t, err)
			ctx, cancel := context.WithCancel(pgtest.Context(t))
			use(t, ctx, db)
			cluster := harness.ClusterOf(t, db)
			pgtest.OK(t, db.Close())
			if strings.HasPrefix(name, "with ") { // db.Close leaves these to the application
				pgtest.OK(t, cluster.Close())
			}
			if now := sockets(); now != open {
				t.Errorf("%d sockets are open right after Close, want %d as before", now, open)
			}
			cancel() // database/sql itself waits for the context while rows or a transaction are open
			nothingLeft(t, c, goroutines, open)
			if err := db.PingContext(t.Context()); err == nil {
				t.Error("Ping of a closed handle succeeded")
			}
		})
	}
}

// Cluster.Close does not wait for running statements: it closes the sockets. Servers with
// client_connection_check_interval notice the closed sockets and end the statements.
func TestCloseEndsStatementsUnderWay(t *testing.T) {
	tier.CI(t)
	settings := map[string]string{"client_connection_check_interval": "50ms"}
	if harness.Major < 14 { // older servers do not have this setting
		settings = nil
	}
	c := pgtest.New(t, pgtest.Options{Replicas: 2, Settings: settings})
	ctx := pgtest.Context(t)
	goroutines, before := runtime.NumGoroutine(), sockets()
	db, err := sql.Open("helios", c.DSN())
	pgtest.OK(t, err)
	var running sync.WaitGroup
	for i := range 12 {
		running.Go(func() {
			on := ctx
			if i%3 == 0 {
				on = helios.Primary(ctx)
			}
			if _, err := db.ExecContext(on, "SELECT pg_sleep(50)"); err == nil {
				t.Error("a statement of 50 s succeeded")
			}
		})
	}
	asleep := 0
	harness.Await(t, "all statements to run", func() bool {
		asleep = 0
		for _, n := range c.Nodes {
			count := harness.ValueOf[int](t, ctx, n, "SELECT count(*) FROM pg_stat_activity WHERE query LIKE '%pg_sleep(50)%' AND wait_event = 'PgSleep'")
			asleep += count
		}
		return asleep == 12
	})
	pgtest.OK(t, harness.ClusterOf(t, db).Close())
	pgtest.OK(t, db.Close())
	running.Wait()
	for _, n := range c.Nodes {
		if harness.Major < 14 {
			pgtest.OK(t, n.Exec(ctx, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
		}
	}
	nothingLeft(t, c, goroutines, before)
}

// nothingLeft waits until the goroutines and sockets are as few as before, and until no server has
// a connection of the driver.
func nothingLeft(t *testing.T, c *pgtest.Cluster, goroutines, open int) {
	t.Helper()
	harness.Await(t, "sockets to be closed", func() bool { return sockets() <= open })
	harness.Await(t, "goroutines to end", func() bool { return runtime.NumGoroutine() <= goroutines })
	for _, n := range c.Nodes {
		if err := n.Await(context.Background(), noDriverConnections); err != nil {
			t.Errorf("connections after Close: %v", err)
		}
	}
}
