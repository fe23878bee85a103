package driver_test

import (
	"database/sql"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// An operator restores into a new database, and swaps the names. Only the sessions on the primary must end for that.
func TestReadsFollowASwapOfTwoDatabases(t *testing.T) {
	tier.CI(t)
	for name, way := range replicaWays {
		t.Run(name, func(t *testing.T) {
			if strings.HasSuffix(name, "1.18") {
				tier.Nightly(t)
			}
			c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1, Database: "shop"}), pgtest.Context(t)
			pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE t AS SELECT 'old' AS v"))
			operator := harness.OpenDSN(t, strings.Replace(c.DSNOf(c.Nodes[:1]), "/shop", "/postgres", 1))
			harness.Exec(t, ctx, operator, "CREATE DATABASE shop_new TEMPLATE shop")
			dsn, handles := way(t, c), map[string]*sql.DB{}
			for _, level := range []string{"global", "session", "eventual"} {
				handles[level] = harness.OpenDSN(t, dsn+"&consistency="+level)
				awaitOnReplica(t, ctx, handles[level], "t")
			}
			handles["standby"] = harness.OpenDSN(t, dsn+"&target_session_attrs=standby")
			awaitOnReplica(t, ctx, handles["standby"], "t")

			harness.Exec(t, ctx, operator, "ALTER DATABASE shop ALLOW_CONNECTIONS false")
			harness.Exec(t, ctx, operator, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'shop'")
			harness.Exec(t, ctx, operator, "ALTER DATABASE shop RENAME TO shop_old; ALTER DATABASE shop_new RENAME TO shop")
			harness.Exec(t, ctx, handles["session"], "UPDATE t SET v = 'new'")
			pgtest.OK(t, c.WaitCaughtUp(ctx))
			for range 20 {
				for _, level := range []string{"global", "session"} {
					if got := harness.Value[string](t, ctx, handles[level], "TABLE t"); got != "new" {
						t.Fatalf("a %s read has returned the %s value", level, got)
					}
				}
			}
			harness.Await(t, "eventual reads of the new database", func() bool { return harness.Value[string](t, ctx, handles["eventual"], "TABLE t") == "new" })

			if strings.HasPrefix(name, "behind") {
				fronts.Command(t, harness.ClusterOf(t, handles["global"]).Status().Nodes[1].Name, "RECONNECT")
			}
			harness.Await(t, "reads of the new database by a handle for standbys", func() bool {
				var got string
				return handles["standby"].QueryRowContext(ctx, "TABLE t").Scan(&got) == nil && got == "new"
			})
			for level, db := range handles {
				awaitOnReplica(t, ctx, db, "t")
				if got := harness.Value[string](t, ctx, db, "TABLE t"); got != "new" {
					t.Errorf("back on the replica, a %s read has returned the %s value", level, got)
				}
			}
		})
	}
}

func TestARoleThatMayNotAskForTheOIDOfItsDatabaseUsesAllNodes(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1}), pgtest.Context(t)
	pgtest.OK(t, c.CreateUser(ctx, "app", ""))
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE t AS SELECT 1 AS v; GRANT ALL ON t TO app; REVOKE EXECUTE ON FUNCTION pg_relation_filepath FROM PUBLIC"))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	db := harness.OpenDSN(t, c.DSNAs("app"))
	harness.Exec(t, ctx, db, "UPDATE t SET v = 2")
	awaitOnReplica(t, ctx, db, "t")
}
