package driver_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func awaitAdvisoryLocks(t *testing.T, c *pgtest.Cluster, want int) {
	t.Helper()
	harness.Await(t, fmt.Sprint(want, " advisory locks"), func() bool {
		return harness.ValueOf[int](t, pgtest.Context(t), c.Primary(), "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'") == want
	})
}

// Programs take such a lock to keep a second instance out.
func TestAnAdvisoryLockOfTheDBStaysHeld(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE FUNCTION lead() RETURNS bool LANGUAGE plpgsql AS $$ BEGIN RETURN pg_try_advisory_lock(42); END $$"))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	exec := func(text string) func(*sql.DB) { return func(db *sql.DB) { harness.Exec(t, ctx, db, text) } }
	for name, lock := range map[string]func(*sql.DB){
		"by Exec":         exec("SELECT pg_advisory_lock(42)"),
		"by QueryRow":     func(db *sql.DB) { harness.Value[bool](t, ctx, db, "SELECT pg_try_advisory_lock($1)", 42) },
		"after a setting": exec("SET lock_timeout = '1min'; SELECT pg_advisory_lock(42)"),
		"in a DO block":   exec("DO $$ BEGIN PERFORM pg_advisory_lock(42); END $$"),
		"in a function": func(db *sql.DB) {
			harness.Await(t, "the catalog", func() bool {
				route, err := harness.ClusterOf(t, db).Explain(ctx, "SELECT lead()")
				return err == nil && route.Why != "function lead is not known"
			})
			harness.Value[bool](t, ctx, db, "SELECT lead()")
		},
		"in a transaction": func(db *sql.DB) {
			tx := beginTx(t, ctx, db, nil)
			harness.Exec(t, ctx, tx, "SELECT pg_advisory_lock(42)")
			pgtest.OK(t, tx.Commit())
		},
	} {
		for _, conns := range []string{"1", "4"} {
			t.Run(name+"/"+conns, func(t *testing.T) {
				db := open(t, c, "pool_max_conns="+conns)
				lock(db)
				harness.Await(t, "a read on the replica", func() bool { return harness.Value[bool](t, ctx, db, "SELECT pg_is_in_recovery()") })
				harness.Value[int](t, helios.Primary(ctx), db, "SELECT 1")
				if !harness.Value[bool](t, ctx, db, "SELECT pg_advisory_unlock(42)") {
					t.Error("the lock was not held any more")
				}
				awaitAdvisoryLocks(t, c, 0)
				if got := harness.Value[string](t, ctx, db, "SHOW lock_timeout"); got != "0" {
					t.Errorf("lock_timeout is %s after the unlock", got)
				}
				lock(db)
				awaitAdvisoryLocks(t, c, 1)
				pgtest.OK(t, db.Close())
				awaitAdvisoryLocks(t, c, 0)
			})
		}
	}
}

func TestIdleConnectionsWithLocksLeaveThePoolToOthers(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	ctx := pgtest.Context(t)
	db := open(t, c, "pool_max_conns=2")
	const holders = 5
	db.SetMaxIdleConns(2 * holders)
	var taken []*sql.Conn
	for i := range holders {
		harness.Exec(t, ctx, db, "SELECT pg_advisory_lock($1)", i)
		taken = append(taken, conn(t, db)) // the one with the lock, so that the next call gets another
	}
	harness.Value[int](t, ctx, db, "SELECT 1")
	for _, s := range taken {
		pgtest.OK(t, s.Close())
	}
	awaitAdvisoryLocks(t, c, holders)

	pgtest.OK(t, c.Primary().Exec(ctx, "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory'"))
	awaitAdvisoryLocks(t, c, 0)
	harness.Await(t, "a write on a new connection", func() bool {
		_, err := db.ExecContext(ctx, "SELECT txid_current()")
		return err == nil
	})
}

func TestLastvalNeverReturnsTheValueOfAnotherCaller(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	ctx := pgtest.Context(t)
	db := open(t, c, "pool_max_conns=1")
	harness.Exec(t, ctx, db, "CREATE TABLE orders (id serial)")
	const insert = "INSERT INTO orders DEFAULT VALUES RETURNING id"

	mine := conn(t, db)
	harness.Value[int](t, ctx, mine, insert)
	harness.Value[int](t, ctx, db, insert)
	var id int
	if err := mine.QueryRowContext(ctx, "SELECT lastval()").Scan(&id); harness.SQLState(err) != "55000" {
		t.Errorf("lastval() after the insert of another caller = %d, %v, want SQLSTATE 55000", id, err)
	}
	pgtest.OK(t, mine.Close())
	if !harness.Value[bool](t, ctx, db, "SELECT nextval('orders_id_seq') = currval('orders_id_seq')") {
		t.Error("currval differs from the nextval of its statement")
	}

	var callers sync.WaitGroup
	for range 8 {
		callers.Go(func() {
			for range 25 {
				if err := insertAndAsk(ctx, db, insert); err != nil {
					t.Error(err)
				}
			}
		})
	}
	callers.Wait()
}

func TestLastvalFollowsACallOfTheDB(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true}), pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, `CREATE TABLE orders (id serial);
		CREATE FUNCTION place() RETURNS void LANGUAGE plpgsql AS $$BEGIN EXECUTE 'INSERT INTO orders DEFAULT VALUES'; END$$`))
	db := open(t, c)
	db.ExecContext(ctx, "SELECT lastval()") // the program's first call may fail in any case
	for want := 1; want <= 20; want++ {
		harness.Exec(t, ctx, db, []string{"INSERT INTO orders DEFAULT VALUES", "SELECT place()"}[want%2])
		for _, text := range []string{"SELECT lastval()", "SELECT max(id) FROM orders", "SELECT currval('orders_id_seq')"} {
			if got := harness.Value[int](t, ctx, db, text); got != want {
				t.Fatalf("%s = %d, want %d", text, got, want)
			}
		}
	}
	harness.Await(t, "a read on the replica", func() bool { return harness.Value[bool](t, ctx, db, "SELECT pg_is_in_recovery()") })
	harness.Exec(t, ctx, db, "SET application_name = 'first caller'")
	if got := harness.Value[string](t, ctx, db, "SHOW application_name"); got != "" {
		t.Errorf("application_name is %q", got)
	}
}

func TestLastvalLeavesThePoolItsRules(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true}), pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE orders (id serial)"))
	var releases atomic.Int32
	db, err := helios.Open(c.DSN(), helios.WithAfterRelease(func(*pgx.Conn) bool { return releases.Add(1) > 0 }))
	pgtest.OK(t, err)
	defer db.Close()
	db.ExecContext(ctx, "SELECT lastval()")
	for want := 1; want <= 5; want++ {
		harness.Exec(t, ctx, db, "INSERT INTO orders DEFAULT VALUES")
		if got := harness.Value[int](t, ctx, db, "SELECT lastval()"); got != want {
			t.Fatalf("lastval = %d, want %d", got, want)
		}
	}
	harness.Await(t, "AfterRelease after each statement", func() bool { return releases.Load() == 11 })
	harness.Await(t, "a read-only transaction on the replica", func() bool {
		tx, err := db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
		pgtest.OK(t, err)
		defer tx.Rollback()
		return harness.Value[bool](t, ctx, tx, "SELECT pg_is_in_recovery()")
	})
}

// A settingUp is a connector of the application, which executes a text on each connection unless that is empty.
type settingUp struct {
	driver.Connector
	text  string
	calls int
}

func (c *settingUp) Connect(ctx context.Context) (driver.Conn, error) {
	c.calls++
	conn, err := c.Connector.Connect(ctx)
	if err == nil && c.text != "" {
		var limited errgroup.Group // as in a connector that limits its time
		limited.Go(func() error {
			_, err := conn.(driver.ExecerContext).ExecContext(ctx, c.text, nil)
			return err
		})
		err = limited.Wait()
	}
	return conn, err
}

func TestAConnectorRunsAgainOnlyIfItsStateHasEnded(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{Shared: true}), pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, `CREATE FUNCTION tenant() RETURNS text LANGUAGE plpgsql AS $$BEGIN RETURN coalesce(current_setting('app.tenant', true), ''); END$$;
		CREATE FUNCTION enter() RETURNS text LANGUAGE plpgsql AS $$BEGIN RETURN set_config('app.tenant', 'a', false); END$$`))
	for text, want := range map[string]string{"": "", "SET app.tenant = 'a'": "a", "SELECT enter()": "a"} {
		inner, err := helios.Driver{}.OpenConnector(c.DSN())
		pgtest.OK(t, err)
		defer inner.(*helios.Connector).Close()
		connector := &settingUp{Connector: inner, text: text}
		db := sql.OpenDB(connector)
		defer db.Close()
		for range 5 {
			if got := harness.Value[string](t, ctx, db, "SELECT tenant()"); got != want {
				t.Errorf("after %q, the tenant is %q, want %q", text, got, want)
			}
		}
		if text == "" && connector.calls != 1 {
			t.Errorf("a connector without state has run %d times, want once", connector.calls)
		}
	}
}

// insertAndAsk checks lastval after an insert on a sql.Conn.
func insertAndAsk(ctx context.Context, db *sql.DB, insert string) error {
	s, err := db.Conn(ctx)
	if err != nil {
		return err
	}
	defer s.Close()
	var id, last int
	if err := s.QueryRowContext(ctx, insert).Scan(&id); err != nil {
		return err
	}
	if err := s.QueryRowContext(ctx, "SELECT lastval()").Scan(&last); err != nil || last != id {
		return fmt.Errorf("lastval() = %d, %w, want %d", last, err, id)
	}
	return nil
}

// valuerOf is a driver.Valuer like that of pq.Array.
type valuerOf struct {
	value driver.Value
	calls *int
}

func (v valuerOf) Value() (driver.Value, error) {
	*v.calls++
	return v.value, nil
}

func TestTheTextOfAValuerArrivesUnchanged(t *testing.T) {
	tier.CI(t)
	db := open(t, pgtest.New(t, pgtest.Options{Shared: true}))
	for _, tt := range []struct{ typ, text string }{
		{"int[]", "{{1,2},{3,4}}"},
		{"text[]", "[0:1]={a,b}"},
		{"json[]", `{"{\"n\":9007199254740993}"}`},
	} {
		for _, value := range []driver.Value{tt.text, []byte(tt.text)} {
			calls := 0
			got := harness.Value[string](t, pgtest.Context(t), db, "SELECT $1::"+tt.typ+"::text", valuerOf{value, &calls})
			if got != tt.text || calls != 1 {
				t.Errorf("%s as %T has arrived as %s after %d calls of Value, want it unchanged after one", tt.text, value, got, calls)
			}
		}
	}
}

func TestAKeptAdvisoryLockKeepsNoOtherState(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{Shared: true}), pgtest.Context(t)
	db := open(t, c)
	db.SetMaxOpenConns(1)
	harness.Value[bool](t, ctx, db, "SELECT pg_try_advisory_lock(-7)")
	for range 2 {
		harness.Exec(t, ctx, db, "SET application_name = 'first caller'")
		harness.Exec(t, ctx, db, "CREATE TEMP TABLE scratch ()")
	}
	conn, err := db.Conn(ctx)
	pgtest.OK(t, err)
	harness.Exec(t, ctx, conn, "SET application_name = 'second caller'")
	harness.Exec(t, ctx, conn, "SELECT pg_advisory_lock(-8), pg_advisory_lock(-8), pg_advisory_lock_shared(1, -2)")
	awaitAdvisoryLocks(t, c, 3)
	pgtest.OK(t, conn.Close())
	awaitAdvisoryLocks(t, c, 1)
	if got := harness.Value[string](t, ctx, db, "SHOW application_name"); got != "" {
		t.Errorf("application_name is %q", got)
	}
	if !harness.Value[bool](t, ctx, db, "SELECT pg_advisory_unlock(-7)") {
		t.Error("the lock was not held any more")
	}
}
