package pq_test

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospq"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A program with one connection could find its state by chance, on the only physical connection. Here a
// second handle uses the same pool, and must not find it.
func TestPQStateStaysWithItsConnection(t *testing.T) {
	tier.CI(t)
	c, ctx := newComparison(t), pgtest.Context(t)
	const (
		hasTenant = "SELECT coalesce(current_setting('app.tenant', true), '') <> ''"
		hasLock   = "SELECT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid())"
		hasTable  = "SELECT to_regclass('pg_temp.staged') IS NOT NULL"
	)
	for name, tc := range map[string]struct{ statement, question string }{
		"setting":               {"SET work_mem = '7MB'", "SELECT current_setting('work_mem') = '7MB'"},
		"custom setting":        {"SET app.tenant = 'a'", hasTenant},
		"set_config":            {"SELECT set_config('app.tenant', 'a', false)", hasTenant},
		"setting of a function": {"SELECT tenant('a')", hasTenant},
		"SET in a function":     {"SELECT move_in()", hasTenant},
		"setting of a CALL":     {"CALL enter()", hasTenant},
		"function in a block":   {"DO $$BEGIN PERFORM tenant('a'); END$$", hasTenant},
		"lock":                  {"SELECT pg_advisory_lock(6)", hasLock},
		"lock of a function":    {"SELECT take_lock()", hasLock},
		"table":                 {"CREATE TEMP TABLE staged ()", hasTable},
		"SELECT INTO":           {"SELECT 1 INTO TEMP staged", hasTable},
		"table of a function":   {"SELECT stage()", hasTable},
	} {
		for nodes := 1; nodes <= 2; nodes++ {
			t.Run(fmt.Sprintf("%s with %d nodes", name, nodes), func(t *testing.T) {
				connector, err := heliospq.NewConnector(forPQ(c.DSNOf(c.Nodes[:nodes], "pool_max_conns=1")))
				pgtest.OK(t, err)
				db, neighbour := sql.OpenDB(connector), sql.OpenDB(connector)
				defer neighbour.Close()
				defer db.Close()
				db.SetMaxOpenConns(1)
				harness.Exec(t, ctx, db, tc.statement)
				if harness.Value[bool](t, ctx, neighbour, tc.question, helios.OnPrimary) {
					t.Errorf("another connection has the state of %s", tc.statement)
				}
				if !harness.Value[bool](t, ctx, db, tc.question) {
					t.Errorf("the connection has lost the state of %s", tc.statement)
				}
			})
			pgtest.OK(t, c.Primary().Await(ctx, "SELECT NOT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory')"))
		}
	}
}

// Without a replica the driver looks up no names, so it cannot tell whether a statement has left a setting.
func TestPQStatementsWithUnknownNamesKeepAConnectionOnlyUntilTheyAreKnown(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{})
	pgtest.OK(t, c.Primary().Exec(ctx, `CREATE FUNCTION tenant(t text) RETURNS text LANGUAGE sql AS $$SELECT set_config('app.tenant', t, false)$$;
		CREATE FUNCTION increase() RETURNS void LANGUAGE sql AS 'UPDATE counter SET n = n + 1'`))
	pgtest.OK(t, c.Stop(ctx, c.Nodes[1], pgctl.Fast))
	plain, withSetting := open(t, c.DSN()), open(t, c.DSN())
	plain.SetMaxOpenConns(1)
	withSetting.SetMaxOpenConns(1)
	harness.Exec(t, ctx, plain, "SELECT increase()")
	harness.Exec(t, ctx, withSetting, "SELECT tenant('a')")

	pgtest.OK(t, c.Start(ctx, c.Nodes[1]))
	awaitReplica(t, plain)
	harness.Await(t, "the replica is up", func() bool { return harness.ClusterOf(t, withSetting).Status().Nodes[1].Healthy })
	for range 5 {
		if got := harness.Value[string](t, ctx, withSetting, "SELECT coalesce(current_setting('app.tenant', true), '')"); got != "a" {
			t.Fatalf("the setting is %q, want a", got)
		}
	}
}

func TestPQKeepsTheSettingOfAViewThatAWriteReads(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{})
	pgtest.OK(t, c.Primary().Exec(ctx, `CREATE VIEW tenant AS SELECT set_config('app.tenant', 'a', false); CREATE TABLE visits AS SELECT 0 AS n`))
	connector, err := heliospq.NewConnector(forPQ(c.DSN("pool_max_conns=1")))
	pgtest.OK(t, err)
	db, neighbour := sql.OpenDB(connector), sql.OpenDB(connector)
	defer neighbour.Close()
	defer db.Close()
	db.SetMaxOpenConns(1)
	awaitReplica(t, db)
	harness.Await(t, "the view to be known", func() bool {
		route, err := harness.ClusterOf(t, db).Explain(ctx, "SELECT * FROM tenant")
		return err == nil && strings.Contains(route.Reason, "set_config")
	})
	pgtest.OK(t, c.Stop(ctx, c.Nodes[1], pgctl.Fast))

	const tenant = "SELECT coalesce(current_setting('app.tenant', true), '')"
	harness.Exec(t, ctx, db, "UPDATE visits SET n = length(set_config) FROM tenant")
	if got := harness.Value[string](t, ctx, neighbour, tenant); got != "" {
		t.Errorf("another connection has the setting %q", got)
	}
	if got := harness.Value[string](t, ctx, db, tenant); got != "a" {
		t.Errorf("the setting is %q, want a", got)
	}
}

func TestPQSetTransactionLeavesNoState(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{})
	db := open(t, c.DSN())
	db.SetMaxOpenConns(1)
	awaitReplica(t, db)
	for _, mode := range []string{"ISOLATION LEVEL SERIALIZABLE", "READ ONLY", "DEFERRABLE"} {
		tx, err := db.BeginTx(ctx, nil)
		pgtest.OK(t, err)
		harness.Exec(t, ctx, tx, "SET TRANSACTION "+mode)
		pgtest.OK(t, tx.Commit())
		awaitReplica(t, db)
	}
}
