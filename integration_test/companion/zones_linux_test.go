package companion_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/netns"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// replicasPerZone is the number of replicas beside the primary, and in the other zone.
const replicasPerZone = 10

// twoZones is a cluster on two hosts, near and far. The primary and the clients are on near.
type twoZones struct {
	t       *testing.T
	net     *netns.Network
	c       *companions.Cluster
	primary *companions.Node
}

// TestTwoZones prints the bytes that cross between two zones, with and without cascading.
func TestTwoZones(t *testing.T) {
	tier.Nightly(t)
	if os.Getenv("HELIOS_ZONES") == "" {
		t.Skip("make bench-zones runs it")
	}
	z := startTwoZones(t)
	fmt.Println("| load | WAL written | cascading | WAL sent to the far zone | all bytes to it | all bytes from it | seconds |\n|---|---|---|---|---|---|---|")
	for _, mode := range []struct {
		name   string
		behind int
	}{{"on", replicasPerZone - 1}, {"off", 0}} {
		if mode.behind == 0 {
			restartWithFlags(t, z.primary, "", "--nocascade")
		}
		z.await("the far zone streams", func(b *topology.Bulletin) bool { return len(hubsIn(b)) == mode.behind })
		z.measure("`pgbench -i -s 2`", mode.name, func() { z.pgbench("-i", "-q", "-s", "2") })
		execOn(t, z.primary, "CHECKPOINT")
		z.measure("1,000 TPC-B transactions", mode.name, func() { z.pgbench("-n", "-c", "4", "-t", "250", "-R", "100") })
		z.measure("none", mode.name, func() {
			began := time.Now()
			harness.Await(t, "five seconds to pass", func() bool { return time.Since(began) > 5*time.Second })
		})
	}
}

func startTwoZones(t *testing.T) *twoZones {
	t.Helper()
	pgtest.OK(t, netns.Available())
	network, err := netns.New("near", "far")
	pgtest.OK(t, err)
	t.Cleanup(func() { pgtest.OK(t, network.Close()) })
	z := &twoZones{t: t, net: network}
	z.c = startCompanions(t, companions.Options{
		Nodes: 1, Trust: netns.Subnet, Dial: network.Dial("near"), Place: z.place,
		// All nodes share the processors of one machine, so time limits are long.
		Flags: []string{"--insecure", "--network=wan", "--lease=30s", "--auto_failover=off", "--health_check_interval=2s", "--health_check_timeout=30s", "--wal_buffer_size=64MB"},
	})
	z.primary = z.c.Nodes[0]
	execOn(t, z.primary, "ALTER SYSTEM SET shared_buffers = '8MB'") // for the clones
	for _, zone := range []string{"near", "far"} {
		for i := range replicasPerZone {
			var flags []string
			if zone == "far" || i >= 2 {
				flags = append(flags, "--nonvoter")
			}
			_, err := z.c.Add(fmt.Sprint(zone, i), false, flags...)
			pgtest.OK(t, err)
			if i%5 == 4 {
				z.await("the new replicas stream", func(*topology.Bulletin) bool { return true })
			}
		}
	}
	return z
}

// place moves a node to the zone with which its name begins.
func (z *twoZones) place(n *companions.Node) error {
	zone := "near"
	if strings.HasPrefix(n.Name, "far") {
		zone = "far"
	}
	n.Flags = append(n.Flags, "--zone="+zone)
	return moveToHost(z.net, zone, n)
}

// await returns when all replicas stream, and the condition holds.
func (z *twoZones) await(what string, ok companions.Condition) {
	z.t.Helper()
	ctx, cancel := context.WithTimeout(z.t.Context(), 4*time.Minute)
	defer cancel()
	healthy := companions.Healthy(len(z.c.Nodes))
	_, err := z.c.Await(ctx, what, func(b *topology.Bulletin) bool { return healthy(b) && ok(b) })
	pgtest.OK(z.t, err)
}

func (z *twoZones) pgbench(args ...string) {
	z.t.Helper()
	cmd := exec.CommandContext(z.t.Context(), harness.PostgresPrograms(z.t).Program("pgbench"), append(args, "postgres://postgres@"+z.primary.Postgres+"/postgres")...)
	z.net.Wrap("near", cmd)
	harness.OutputOf(z.t, cmd)
}

// counters waits until all replicas have the primary's WAL. It returns the end of that WAL, the bytes that
// the primary's relay has sent to the far zone, and all bytes to and from that zone.
func (z *twoZones) counters() [4]float64 {
	z.t.Helper()
	end, err := wal.ParseLSN(valueOn(z.t, z.primary, "SELECT pg_current_wal_flush_lsn()::text"))
	pgtest.OK(z.t, err)
	z.await("all replicas have the WAL", func(b *topology.Bulletin) bool {
		for _, n := range b.Nodes {
			if n.Role == "replica" && n.ReplayLSN < end {
				return false
			}
		}
		return true
	})
	status, err := operator(z.t, z.primary).WAL(pgtest.Context(z.t))
	pgtest.OK(z.t, err)
	var sent int64
	for _, s := range status.Subscribers {
		if strings.HasPrefix(s.Addr, z.net.Addr("far")+":") {
			sent += s.Bytes
		}
	}
	in, out, err := z.net.Traffic("far")
	pgtest.OK(z.t, err)
	return [4]float64{float64(end), float64(sent), float64(in), float64(out)}
}

// measure prints one row of the table.
func (z *twoZones) measure(name, mode string, load func()) {
	z.t.Helper()
	before, began := z.counters(), time.Now()
	load()
	after := z.counters()
	mb := func(i int) string { return fmt.Sprintf("%.1f MB", (after[i]-before[i])/1e6) }
	fmt.Printf("| %s | %s | %s | %s | %s | %s | %.0f |\n", name, mb(0), mode, mb(1), mb(2), mb(3), time.Since(began).Seconds())
}
