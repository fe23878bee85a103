package driver_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// role creates a role and returns a handle that uses it. The function alter changes the role's
// settings for new sessions.
func role(t *testing.T, c *pgtest.Cluster, name string, params ...string) (db *sql.DB, alter func(change string)) {
	t.Helper()
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.CreateUser(ctx, name, "LOGIN"))
	pgtest.OK(t, c.Primary().Exec(ctx, "GRANT ALL ON ALL TABLES IN SCHEMA public TO "+name))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	db = openAs(t, c, name, params...)
	return db, func(change string) {
		t.Helper()
		pgtest.OK(t, c.Primary().Exec(ctx, "ALTER ROLE "+name+" "+change))
		pgtest.OK(t, c.WaitCaughtUp(ctx))
	}
}

// endSessions ends all connections of a role except those of the prober. The prober's connections
// keep the role's old settings.
func endSessions(t *testing.T, c *pgtest.Cluster, name string) {
	t.Helper()
	for _, n := range c.Nodes {
		pgtest.OK(t, n.Exec(pgtest.Context(t), `SELECT pg_terminate_backend(pid) FROM pg_stat_activity
			WHERE usename = $1 AND application_name <> 'helios probe'`, name))
	}
}

// The role's isolation level changes, and only the prober's session keeps the old level. Each read
// still sees the write before it.
func TestReadsSeeTheirWritesWhenTheRolesIsolationLevelChanges(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	harness.Exec(t, pgtest.Context(t), open(t, c), "CREATE TABLE counter AS SELECT 0 AS n")
	db, alter := role(t, c, "app")
	known := harness.ClusterOf(t, db)
	ctx := pgtest.Context(t)
	pgtest.OK(t, db.PingContext(ctx))
	awaitRoles(t, known, c.Primary(), 1)
	for _, level := range []string{"repeatable read", "serializable", "read committed"} {
		alter("SET default_transaction_isolation = '" + level + "'")
		endSessions(t, c, "app")
		before, missed := known.Stats().Reads[c.Nodes[1].Addr()], 0
		if level == "read committed" { // for a while the driver does not use a standby that refused serializable sessions
			harness.Await(t, "reads on the standby", func() bool {
				harness.Value[int](t, ctx, db, "SELECT n FROM counter")
				return known.Stats().Reads[c.Nodes[1].Addr()] > before
			})
		}
		n := harness.Value[int](t, ctx, db, "SELECT n FROM counter")
		for range 1000 {
			n++
			harness.Exec(t, ctx, db, "UPDATE counter SET n = $1", n)
			if harness.Value[int](t, ctx, db, "SELECT n FROM counter") != n {
				missed++
			}
		}
		if missed != 0 {
			t.Errorf("%s: %d of 1000 reads missed the write before them", level, missed)
		}
		reads := known.Stats().Reads[c.Nodes[1].Addr()] - before
		if standby := statusOf(known, c.Nodes[1]); !standby.Healthy {
			t.Errorf("%s: the standby is %s (%s), want it healthy", level, standby.State, standby.Reason)
		}
		if (reads == 0) != (level == "serializable") {
			t.Errorf("%s: the standby answered %d reads, want none with serializable and some otherwise", level, reads)
		}
	}
}

// The settings of a role, a database or a DSN can make sessions read-only by default. The driver
// must not conclude that the server is fenced.
func TestAReadOnlyRoleIsNotTakenForAFencedServer(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	harness.Exec(t, ctx, open(t, c), "CREATE TABLE t (n int)")
	harness.Exec(t, ctx, open(t, c), "CREATE FUNCTION mine() RETURNS int LANGUAGE sql AS 'SELECT 7'")
	late, alter := role(t, c, "late")
	pgtest.OK(t, late.PingContext(ctx))
	alter("SET default_transaction_read_only = on")
	endSessions(t, c, "late")
	_, alter = role(t, c, "early")
	alter("SET default_transaction_read_only = on")
	role(t, c, "other")
	for name, db := range map[string]*sql.DB{
		"a role changed while the program was running": late,
		"a role":                 openAs(t, c, "early"),
		"the DSN":                openAs(t, c, "other", "default_transaction_read_only=on"),
		"the options of the DSN": openAs(t, c, "other", "options=-c default_transaction_read_only=on"),
	} {
		ctx, cancel := context.WithTimeout(ctx, harness.AwaitLimit)
		defer cancel()
		begun := time.Now()
		harness.Value[string](t, ctx, db, "SHOW work_mem")
		if got := harness.Value[int](t, ctx, db, "SELECT mine()"); got != 7 {
			t.Errorf("%s: mine() = %d", name, got)
		}
		harness.Exec(t, ctx, db, "SET work_mem = '1MB'")
		for range 3 {
			_, err := db.ExecContext(ctx, "INSERT INTO t VALUES (1)")
			if harness.SQLState(err) != "25006" {
				t.Errorf("%s: INSERT = %v, want SQLSTATE 25006", name, err)
			}
		}
		harness.Exec(t, ctx, db, "SET default_transaction_read_only = off")
		known := harness.ClusterOf(t, db)
		if waits := known.Stats().Waits; waits != 0 {
			t.Errorf("%s: %d statements waited for a primary, %v in total, want none", name, waits, time.Since(begun))
		}
		if p := statusOf(known, c.Primary()); !p.Healthy || known.Status().Primary != c.Primary().Addr() {
			t.Errorf("%s: the primary is %s (%s), want it healthy", name, p.State, p.Reason)
		}
	}
}

// The new connections write to shop.t, while the catalog's connection still takes t for public.t.
func TestReadsSeeWritesAfterTheSearchPathOfTheRoleHasChanged(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1}), pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE t (n int); CREATE SCHEMA shop; CREATE TABLE shop.t (n int); GRANT ALL ON SCHEMA shop TO public; GRANT ALL ON shop.t TO public"))
	db, alter := role(t, c, "app")
	const insert, count = "INSERT INTO t VALUES (1)", "SELECT count(*), pg_is_in_recovery() FROM shop.t"
	read := func() (n int, onReplica bool) {
		pgtest.OK(t, db.QueryRowContext(ctx, count).Scan(&n, &onReplica))
		return n, onReplica
	}
	harness.Exec(t, ctx, db, insert)
	harness.Value[int](t, ctx, db, "SELECT count(*) FROM t")
	harness.Await(t, "a read on the replica", func() bool { _, onReplica := read(); return onReplica })

	alter("SET search_path = shop")
	pgtest.OK(t, c.Lag(ctx, c.Nodes[1], time.Hour))
	for range statusOf(harness.ClusterOf(t, db), c.Primary()).Conns.Open { // the writes below need a new connection
		tx := beginTx(t, ctx, db, nil)
		defer tx.Rollback()
		harness.Exec(t, ctx, tx, "SELECT 1")
	}
	for want := 1; want <= 5; want++ {
		harness.Exec(t, ctx, db, insert)
		if got, onReplica := read(); got != want {
			t.Fatalf("read %d rows, want %d; on the replica: %t", got, want, onReplica)
		}
	}
}
