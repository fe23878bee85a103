package driver_test

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The primary crashes while commits are running, and a synchronous standby is promoted. With
// resolve=transactions, the result of every Commit says whether the transaction was committed. With
// resolve=all, the result of a single statement says this too, unless the server crashed before it
// had sent the transaction ID.
func TestCommitsUnderWayAtAFailoverAreResolved(t *testing.T) {
	tier.CI(t)
	const clients = 8
	for name, tt := range map[string]struct {
		dsn   string
		way   way
		kinds []string // allowed outcomes
	}{
		"transactions":      {"resolve=transactions", way{name: "transaction", parts: 3, run: transaction(nil, 3)}, []string{"ok", "not committed", "session lost"}},
		"single statements": {"resolve=all", way{name: "exec", parts: 1, run: text("INSERT INTO once VALUES ($1, 0)")}, []string{"ok", "outcome unknown"}},
	} {
		t.Run(name, func(t *testing.T) {
			c := pgtest.New(t, pgtest.Options{Replicas: 1})
			ctx := pgtest.Context(t)
			old, standby := c.Nodes[0], c.Nodes[1]
			pgtest.OK(t, c.Configure(ctx, old, map[string]string{"synchronous_standby_names": standby.Name}))
			harness.CommitsWait(t, old)
			db := open(t, c, tt.dsn, "probe_timeout=500ms")
			all := newCalls(t, old, tt.way)
			all.start(t, []*sql.DB{db}, clients)
			all.awaitDone(t, 200)
			pgtest.OK(t, c.Kill(old))
			pgtest.OK(t, c.Promote(ctx, standby))
			all.awaitDone(t, 200)
			all.stop()

			resolved := harness.ClusterOf(t, db).Stats().Resolved
			pgtest.OK(t, db.Close())
			tally := all.audit(t, name, standby)
			t.Logf("FIGURES %s: %d unknown outcomes were resolved", name, resolved)
			// The free space map of a promoted server may name blocks that do not exist. PostgreSQL
			// 14 and newer have the fix, commit 7c490a18.
			if harness.Major < 14 {
				tt.kinds = append(tt.kinds, "XX001")
			}
			onlyKinds(t, tally, tt.kinds...)
			if n := tally["outcome unknown, executed"] + tally["outcome unknown, not executed"]; n > clients {
				t.Errorf("%d calls have an unknown outcome after one crash, want at most one for each client", n)
			}
		})
	}
}

// A strandedConn loses its network when cut is true: written data is dropped, and the server does
// not notice the end of the connection.
type strandedConn struct {
	net.Conn
	cut atomic.Bool
}

func (c *strandedConn) Write(b []byte) (int, error) {
	if c.cut.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func (c *strandedConn) Read(b []byte) (int, error) {
	if c.cut.Load() {
		return 0, io.EOF
	}
	return c.Conn.Read(b)
}

// Close leaves the server's side open, as when the network is lost.
func (c *strandedConn) Close() error {
	if c.cut.Load() {
		return nil
	}
	return c.Conn.Close()
}

// A COMMIT is lost on its way, and the transaction stays open on the server. The driver terminates
// the transaction's backend, and then knows that nothing was committed.
func TestATransactionWhoseCommitNeverArrivedIsTerminated(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	ctx := pgtest.Context(t)
	var mu sync.Mutex
	var conns []*strandedConn
	db, err := helios.Open(c.DSN("failover_wait=20s"), helios.WithDialFunc(func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		mu.Lock()
		defer mu.Unlock()
		conns = append(conns, &strandedConn{Conn: conn})
		return conns[len(conns)-1], nil
	}))
	pgtest.OK(t, err)
	t.Cleanup(func() {
		pgtest.OK(t, db.Close())
		for _, conn := range conns {
			conn.Conn.Close()
		}
	})
	harness.Exec(t, ctx, db, "CREATE TABLE once (id int, how text)")
	tx := beginTx(t, ctx, db, nil)
	defer tx.Rollback()
	harness.Exec(t, ctx, tx, "INSERT INTO once VALUES (1, 'tx')")
	holder := harness.Value[int](t, ctx, tx, "SELECT pg_backend_pid()")

	mu.Lock()
	for _, conn := range conns {
		conn.cut.Store(true)
	}
	mu.Unlock()
	begin := time.Now()
	if err := tx.Commit(); !errors.Is(err, helios.ErrNotCommitted) {
		t.Errorf("Commit = %v, want %v", err, helios.ErrNotCommitted)
	}
	t.Logf("FIGURES a lost COMMIT: the outcome was known after %v", time.Since(begin))
	pgtest.OK(t, c.Primary().Await(ctx, "SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE pid = $1)", holder))
	if n := harness.Value[int](t, ctx, db, "SELECT count(*) FROM once"); n != 0 {
		t.Errorf("the table has %d rows, want none", n)
	}
}

// The connection breaks while the server executes a single statement. With resolve=all the driver
// has not sent COMMIT yet, so it executes the statement again.
func TestASingleStatementCutOffWhileItRunsIsResolved(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Proxied: true, Shared: true})
	ctx := pgtest.Context(t)
	db := open(t, c, "resolve=all")
	harness.Exec(t, ctx, db, "CREATE TABLE once (id int, how text)")
	for name, end := range map[string]func(pid int){
		"the network ends": func(int) { c.Primary().Proxy.Reset() },
		"the backend ends": func(pid int) {
			pgtest.OK(t, c.Primary().Exec(ctx, "SELECT pg_terminate_backend($1)", pid))
			c.Primary().Proxy.Reset()
		},
	} {
		t.Run(name, func(t *testing.T) {
			monitor, err := c.Primary().Connect(ctx)
			pgtest.OK(t, err)
			defer monitor.Close(ctx)
			result := make(chan error, 1)
			go func() {
				done, err := db.ExecContext(ctx, "INSERT INTO once SELECT 1, $1 FROM pg_sleep(0.5)", name)
				if err == nil {
					// The number of rows may be lost, but must not be wrong.
					if n, err := done.RowsAffected(); (err == nil && n != 1) || (err != nil && !errors.Is(err, helios.ErrOutcomeUnknown)) {
						t.Errorf("the statement has inserted one row, but reports %d rows, %v", n, err)
					}
				}
				result <- err
			}()
			const running = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
			pgtest.OK(t, c.Primary().Await(ctx, "SELECT EXISTS ("+running+")"))
			pid := harness.PgxValue[int](t, ctx, monitor, running)
			end(pid)
			pgtest.OK(t, <-result)
			if n := harness.Value[int](t, ctx, db, "SELECT count(*) FROM once WHERE how = $1", name); n != 1 {
				t.Errorf("the table has %d rows, want 1", n)
			}
		})
	}
}

// The answers of the server are lost while it executes INSERT … RETURNING. COMMIT waits for them, so the statement
// runs again, and returns its row.
func TestAStatementWhoseRowsAreLostRunsAgain(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Proxied: true, Shared: true})
	ctx := pgtest.Context(t)
	db := open(t, c, "resolve=all")
	harness.Exec(t, ctx, db, "CREATE TABLE once (id int)")
	lock := c.Primary().Conn(t)
	harness.PgxExec(t, ctx, lock, "SELECT pg_advisory_lock(1)")
	result := make(chan error, 1)
	go func() {
		result <- db.QueryRowContext(ctx, "INSERT INTO once SELECT 1 FROM pg_advisory_xact_lock(1) RETURNING id").Scan(new(int))
	}()
	pgtest.OK(t, c.Primary().Await(ctx, "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted)"))
	c.Primary().Proxy.DropReplies()
	pgtest.OK(t, lock.Close(ctx))
	pgtest.OK(t, c.Primary().Await(ctx, "SELECT count(*) = 0 FROM pg_locks WHERE NOT granted"))
	c.Primary().Proxy.Reset()
	pgtest.OK(t, c.Primary().Proxy.Heal())
	pgtest.OK(t, <-result)
	if n := harness.Value[int](t, ctx, db, "SELECT count(*) FROM once"); n != 1 {
		t.Errorf("the table has %d rows, want 1", n)
	}
}
