package integration_test

import (
	"io"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/patroni"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
)

// The guarantees hold in a cluster whose switchovers and failovers are made by Patroni.
func TestGuaranteesHoldWithPatroni(t *testing.T) {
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
				pgtest.OK(t, r.awaitRoles(ctx))
				pgtest.OK(t, r.cluster.Switchover(ctx, r.primary, r.standby))
				pgtest.OK(t, r.awaitRoles(ctx))
			}
			crash := func(t *testing.T) {
				ctx := pgtest.Context(t)
				pgtest.OK(t, r.awaitRoles(ctx))
				pgtest.OK(t, r.primary.Kill(ctx))
			}
			runFrontScenario(t, tt.start(t, r.cluster), switchOver, crash)
		})
	}
}

// startPatroniForFronts returns a healthy cluster with frontSchema. The asynchronous standby is slow.
func startPatroniForFronts(t *testing.T) *patroniCampaign {
	t.Helper()
	programs := getPrograms(t, "get-patroni")
	ctx := pgtest.Context(t)
	cluster, err := patroni.Start(ctx, patroni.Options{
		Programs: programs, LoopWait: 2 * time.Second, Lag: frontLag,
		Settings: map[string]string{"fsync": "off", "shared_buffers": "16MB"},
		Output:   func(name string) io.Writer { return lineOutput{t, name} },
	})
	pgtest.OK(t, err)
	t.Cleanup(func() { pgtest.OK(t, cluster.Close()) })
	r := &patroniCampaign{cluster: cluster}
	pgtest.OK(t, r.awaitRoles(ctx))
	run := func(n *patroni.Node, query string) error {
		return onPatroniNode(ctx, n, func(conn *pgx.Conn) error {
			_, err := conn.Exec(ctx, query)
			return err
		})
	}
	pgtest.OK(t, run(r.primary, frontSchema))
	for _, n := range cluster.Nodes {
		pgtest.OK(t, poll(ctx, 50*time.Millisecond, func() error { return run(n, "TABLE quiet") }))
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
