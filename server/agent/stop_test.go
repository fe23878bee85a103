package agent

import (
	"syscall"
	"testing"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A switchover waits neither for the archiver, nor for a client that has stopped reading WAL.
func TestAPlannedStopWaitsForNoOtherProgram(t *testing.T) {
	tier.Nightly(t)
	for name, block := range map[string]func(*testNode){
		"slow archive_command": func(n *testNode) { n.exec("SELECT pg_switch_wal()") },
		"client that does not read": func(n *testNode) {
			cfg, err := peerConn(n.member, false)
			pgtest.OK(t, err)
			client, err := replication.Connect(pgtest.Context(t), cfg)
			pgtest.OK(t, err)
			t.Cleanup(func() { client.Close() })
			_, _, err = client.Start(pgtest.Context(t), "", n.lsn("pg_current_wal_lsn()"), 1, "")
			pgtest.OK(t, err)
			// Write more WAL than the buffers of the connection hold.
			n.exec("SELECT pg_logical_emit_message(true, 'helios', repeat('x', 1 << 20)) FROM generate_series(1, 30)")
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := newCluster(t)
			n1 := m.add("n1", func(c *Config) {
				c.Settings = map[string]string{"archive_mode": "on", "archive_command": "true"}
			})
			m.add("n2")
			m.found(async)
			n1.exec("CREATE TABLE t (i int)")
			if name == "slow archive_command" {
				n1.exec("ALTER SYSTEM SET archive_command = 'sleep 100'")
				n1.exec("SELECT pg_reload_conf()")
			}
			block(n1)
			epoch := m.fence()
			if done := n1.Stop(t.Context(), epoch); done.Err != "" {
				t.Fatalf("Stop() = %+v", done)
			}
			if state := n1.Report().Postgres; state != failover.ServerDown {
				t.Errorf("the stopped server is reported as %s", state)
			}
			n2 := m.nodes[1]
			m.seal(n2, epoch)
			m.elect(n2, async)
			m.promote(n2, failover.Promote{Node: "n2", Epoch: epoch})
			await(t, "n1 follows n2", func() bool { return n1.Report().Streaming })
		})
	}
}

// The shutdown of the primary hangs. When the switchover is given up, the primary takes writes again.
func TestThePrimaryContinuesAfterAStopThatHangs(t *testing.T) {
	tier.CI(t)
	m, n1 := foundOne(t)
	n1.exec("CREATE TABLE t (i int)")
	var checkpointer int
	pgtest.OK(t, n1.conn().QueryRow(pgtest.Context(t), "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'").Scan(&checkpointer))
	pgtest.OK(t, syscall.Kill(checkpointer, syscall.SIGSTOP))
	epoch := m.fence()
	if done := n1.Stop(pgtest.Context(t), epoch); done.Err == "" {
		t.Fatalf("Stop() = %+v, want an error", done)
	}
	m.elect(n1, async)
	m.promote(n1, failover.Promote{Node: "n1", Epoch: epoch})
	n1.exec("INSERT INTO t VALUES (1)")
}
