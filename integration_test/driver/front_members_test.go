package driver_test

import (
	"database/sql"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The driver looks for new servers every 20 probes.
const frequentProbes = "probe_interval=50ms"

func TestAServerThatAppearsBehindABalancerGetsReads(t *testing.T) {
	tier.CI(t)
	for name, start := range map[string]func(*testing.T, *frontCluster) front{
		"two ports": writeAndReadPorts, "one port": onePortForAllNodes,
	} {
		t.Run(name, func(t *testing.T) {
			c := newFrontCluster(t)
			f := start(t, c)
			late, early := c.standbys[0], c.standbys[1]
			f.reroute(t, c.Primary().Addr(), []string{early.Addr()})
			db := f.open(t, frequentProbes)
			awaitShare(t, db, early)
			f.reroute(t, c.Primary().Addr(), nodeAddrs(c.standbys))
			awaitShare(t, db, late)
		})
	}
}

func TestServersJoinAndDrainWithTheirRecords(t *testing.T) {
	tier.CI(t)
	c := newFrontCluster(t)
	primary, late, early := c.Primary(), c.standbys[0], c.standbys[1]
	name := fronts.StartName(t, nodeAddrs(c.Nodes)...)
	name.Publish(primary.Addr(), early.Addr())
	db := frontOfName(name).open(t, frequentProbes)
	awaitShare(t, db, early)

	name.Publish(nodeAddrs(c.Nodes)...)
	awaitShare(t, db, late)

	name.Publish(primary.Addr(), late.Addr())
	admin := early.Conn(t)
	pgtest.OK(t, harness.Poll(harness.Within(t, quietLimit), 50*time.Millisecond, func() error {
		reads := readsByServer(t, db)[early.Addr()] // no read may fail while the server drains
		conns := harness.PgxValue[int](t, t.Context(), admin, "SELECT count(*) FROM pg_stat_activity WHERE usename = $1", fronts.User)
		if reads != 0 || conns != 0 {
			return fmt.Errorf("%s has no record, but answered %d reads and has %d connections", early.Name, reads, conns)
		}
		return nil
	}))
}

// awaitShare returns when a server answers a fifth of the reads.
func awaitShare(t *testing.T, db *sql.DB, n *pgtest.Node) {
	t.Helper()
	pgtest.OK(t, harness.Poll(harness.Within(t, quietLimit), 50*time.Millisecond, func() error {
		if reads := readsByServer(t, db); reads[n.Addr()] < sampleReads/5 {
			return fmt.Errorf("reads by server are %v, want a fifth on %s", reads, n.Addr())
		}
		return nil
	}))
}

const sampleReads = 40

// readsByServer makes sampleReads reads with four clients, and counts them by the server's address.
func readsByServer(t *testing.T, db *sql.DB) map[string]int {
	t.Helper()
	const clients = 4
	servers := make([]string, sampleReads)
	var reading sync.WaitGroup
	for client := range clients {
		reading.Go(func() {
			for i := client; i < sampleReads; i += clients {
				if err := db.QueryRowContext(t.Context(), "SELECT '127.0.0.1:' || inet_server_port() FROM quiet").Scan(&servers[i]); err != nil {
					t.Errorf("read: %v", err)
					return
				}
			}
		})
	}
	reading.Wait()
	if t.Failed() {
		t.FailNow()
	}
	reads := map[string]int{}
	for _, server := range servers {
		reads[server]++
	}
	return reads
}
