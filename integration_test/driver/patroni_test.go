package driver_test

import (
	"io"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/integration_test/internal/patroni"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fetched"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The guarantees hold in a cluster whose switchovers and failovers are made by Patroni.
func TestGuaranteesHoldWithPatroni(t *testing.T) {
	tier.Nightly(t)
	for _, tt := range []struct {
		name  string
		start func(*testing.T, *patroni.Cluster) front
	}{
		{"direct", patroniNodes},
		{"haproxy", portsCheckedByPatroni},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := startPatroniForFronts(t)
			switchOver := func(t *testing.T) {
				ctx := pgtest.Context(t)
				pgtest.OK(t, r.AwaitRoles(ctx))
				pgtest.OK(t, r.Cluster.Switchover(ctx, r.Primary, r.Standby))
				pgtest.OK(t, r.AwaitRoles(ctx))
			}
			crash := func(t *testing.T) {
				ctx := pgtest.Context(t)
				pgtest.OK(t, r.AwaitRoles(ctx))
				pgtest.OK(t, r.Primary.Kill(ctx))
			}
			runFrontScenario(t, tt.start(t, r.Cluster), switchOver, crash)
		})
	}
}

// startPatroniForFronts returns a healthy cluster with frontSchema. The asynchronous standby is slow.
func startPatroniForFronts(t *testing.T) *harness.Patroni {
	t.Helper()
	programs := fetched.Programs(t, "get-patroni")
	ctx := pgtest.Context(t)
	cluster, err := patroni.Start(ctx, patroni.Options{
		Programs: programs, LoopWait: 2 * time.Second, Lag: frontLag,
		Settings: map[string]string{"fsync": "off", "shared_buffers": "16MB"},
		Output:   func(name string) io.Writer { return harness.Output(t, name) },
	})
	pgtest.OK(t, err)
	t.Cleanup(func() { pgtest.OK(t, cluster.Close()) })
	r := &harness.Patroni{Cluster: cluster}
	pgtest.OK(t, r.AwaitRoles(ctx))
	run := func(n *patroni.Node, query string) error {
		return harness.OnPatroniNode(ctx, n, func(conn *pgx.Conn) error {
			_, err := conn.Exec(ctx, query)
			return err
		})
	}
	pgtest.OK(t, run(r.Primary, frontSchema))
	for _, n := range cluster.Nodes {
		pgtest.OK(t, harness.Poll(ctx, 50*time.Millisecond, func() error { return run(n, "TABLE quiet") }))
	}
	return r
}

func patroniNodes(_ *testing.T, c *patroni.Cluster) (f front) {
	for _, n := range c.Nodes {
		f.addrs = append(f.addrs, n.Postgres)
	}
	return f
}

// portsCheckedByPatroni starts HAProxy with a write port and a read port, which follow the REST API.
func portsCheckedByPatroni(t *testing.T, c *patroni.Cluster) front {
	write := fronts.Listener{Addr: fronts.Addr(t), Servers: patroniNodes(t, c).addrs, Check: "/primary"}
	for _, n := range c.Nodes {
		write.APIs = append(write.APIs, n.API())
	}
	read := write
	read.Addr, read.Check = fronts.Addr(t), "/replica"
	fronts.StartHAProxy(t, write, read).AwaitChecks(t)
	return front{addrs: []string{write.Addr, read.Addr}}
}
