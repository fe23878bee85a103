package driver_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// With sleep_after, an idle program has no connection, also behind a balancer. It sees its writes afterwards.
func TestAnIdleProgramLeavesTheServers(t *testing.T) {
	tier.CI(t)
	cluster, ctx := pgtest.New(t, pgtest.Options{Replicas: 1}), pgtest.Context(t)
	all := fronts.Listener{Addr: fronts.Addr(t), Servers: []string{cluster.Nodes[0].Addr(), cluster.Nodes[1].Addr()}}
	fronts.StartHAProxy(t, all)
	observer, err := pgx.Connect(ctx, "postgres://postgres@"+cluster.Primary().Addr()+"/template1?sslmode=disable")
	pgtest.OK(t, err)
	defer observer.Close(ctx)
	db, err := helios.Open("helios://postgres@" + all.Addr + "/postgres?sslmode=disable&sleep_after=1s&probe_timeout=10s&failover_wait=1m")
	pgtest.OK(t, err)
	defer db.Close()
	harness.Exec(t, ctx, db, "CREATE TABLE naps (n int)")
	for want := 1; want <= 2; want++ {
		harness.Exec(t, ctx, db, "INSERT INTO naps VALUES (1)")
		var n int
		pgtest.OK(t, harness.Poll(ctx, 50*time.Millisecond, func() error {
			err := observer.QueryRow(ctx, "SELECT count(*) FROM pg_stat_activity WHERE datname = 'postgres' AND backend_type = 'client backend' AND application_name IN ('', 'helios probe', 'helios catalog')").Scan(&n)
			if err == nil && n > 0 {
				err = fmt.Errorf("the primary has %d connections", n)
			}
			return err
		}))
		pgtest.OK(t, db.QueryRowContext(ctx, "SELECT count(*) FROM naps").Scan(&n))
		if n != want {
			t.Errorf("the first read after the sleep sees %d rows, want %d", n, want)
		}
	}
}
