package driver_test

import (
	"database/sql"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/wait"
)

// A pooler that has had no client yet cannot even complete a login while it is paused.
func TestStatementsWaitForAPausedPgBouncerBeyondFailoverWait(t *testing.T) {
	tier.CI(t)
	const params = "probe_interval=50ms&probe_timeout=500ms&failover_wait=1s"
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	skipWithTLS(t, c)
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE t (id int)"))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	used := startPoolers(t, fronts.PgBouncer{}, nodeAddrs(c.Nodes))
	unused := fronts.PgBouncer{Old: true}.Start(t, c.Primary().Addr())
	db := openPooler(t, strings.Join(used, ","), params)
	harness.Await(t, "a write, and a read on the replica", func() bool {
		_, err := db.ExecContext(ctx, "INSERT INTO t VALUES (0)")
		return err == nil && harness.Value[bool](t, helios.WithConsistency(ctx, helios.Eventual), db, "SELECT pg_is_in_recovery()")
	})

	paused := []string{used[0], unused}
	for _, addr := range paused {
		fronts.Command(t, addr, "PAUSE")
	}
	harness.Await(t, "the probes to fail", func() bool { return harness.ClusterOf(t, db).Status().Nodes[0].State == "down" })
	var writes errgroup.Group
	for _, db := range []*sql.DB{db, openPooler(t, strings.Join(used, ","), params), openPooler(t, unused, params)} {
		writes.Go(func() error {
			_, err := db.ExecContext(ctx, "INSERT INTO t VALUES (1)")
			return err
		})
	}
	pgtest.OK(t, wait.For(ctx, 3*time.Second)) // the length of the pause is the input
	for _, addr := range paused {
		fronts.Command(t, addr, "RESUME")
	}
	pgtest.OK(t, writes.Wait())
	if n := harness.ValueOf[int](t, ctx, c.Primary(), "SELECT sum(id) FROM t"); n != 3 {
		t.Errorf("%d writes were committed, want 3", n)
	}
}
