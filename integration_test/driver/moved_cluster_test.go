package driver_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The connections to a pooler stay open when it is turned to another cluster, as in an upgrade by logical replication.
func TestAWriteIsFoundAfterThePoolerOfThePrimaryHasMovedToAnotherCluster(t *testing.T) {
	tier.CI(t)
	old, next, ctx := pgtest.New(t, pgtest.Options{Replicas: 1}), pgtest.New(t, pgtest.Options{Foreign: true}), pgtest.Context(t)
	skipWithTLS(t, old)
	pgtest.OK(t, old.Primary().Exec(ctx, "CREATE TABLE t (id int); SELECT pg_switch_wal(); INSERT INTO t VALUES (0)")) // its positions are higher
	pgtest.OK(t, next.Primary().Exec(ctx, "CREATE TABLE t (id int)"))
	pgtest.OK(t, old.WaitCaughtUp(ctx))
	databases := filepath.Join(harness.TempDirOfServers(t), "databases")
	leadTo := func(c *pgtest.Cluster) {
		host, port, err := net.SplitHostPort(c.Primary().Addr())
		pgtest.OK(t, err)
		pgtest.OK(t, os.WriteFile(databases, fmt.Appendf(nil, "[databases]\npostgres = host=%s port=%s\n", host, port), 0o644))
	}
	leadTo(old)
	pooler := fronts.PgBouncer{Include: databases}.Start(t, old.Primary().Addr())
	db := openPooler(t, pooler+","+old.Nodes[1].Addr(), "probe_interval=1h&failover_wait=100ms&probe_timeout=1m")
	harness.Await(t, "a read on the replica", func() bool {
		return harness.Value[bool](t, ctx, db, "SELECT pg_is_in_recovery() FROM t")
	})

	fronts.Command(t, pooler, "PAUSE")
	leadTo(next)
	fronts.Command(t, pooler, "RELOAD")
	fronts.Command(t, pooler, "RESUME")
	session := helios.WithSession(ctx, helios.NewSession())
	harness.Exec(t, session, db, "INSERT INTO t VALUES (1)")
	for _, level := range []helios.Consistency{helios.PerSession, helios.Global} {
		for _, ctx := range []context.Context{session, ctx} {
			var n int
			if err := db.QueryRowContext(ctx, "SELECT count(*) FROM t WHERE id = 1", helios.AtLevel(level)).Scan(&n); err == nil && n != 1 {
				t.Errorf("a read at the level %s has found %d rows, want 1 or an error", level, n)
			}
		}
	}
}
