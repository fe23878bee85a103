package agent

import (
	"testing"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// holds reports whether a query on the node returns true.
func (n *testNode) holds(query string) (yes bool) {
	n.t.Helper()
	conn := n.conn()
	defer conn.Close(n.t.Context())
	pgtest.OK(n.t, conn.QueryRow(pgtest.Context(n.t), query).Scan(&yes))
	return yes
}

// keepNoWAL makes each checkpoint remove all older WAL.
func (n *testNode) keepNoWAL() {
	n.t.Helper()
	n.exec("ALTER SYSTEM SET wal_keep_size = 0")
	n.exec("ALTER SYSTEM SET max_slot_wal_keep_size = '512MB'") // less than max_wal_size, so there is no unreadSlot
	n.exec("SELECT pg_reload_conf()")
	await(n.t, "no slot retains WAL", func() bool {
		return n.holds("SELECT count(*) = 0 FROM pg_replication_slots WHERE slot_name = '" + unreadSlot + "'")
	})
}

// The relay of the primary falls behind while checkpoints run, and wal_keep_size keeps nothing.
func TestCheckpointsKeepTheWALThatTheRelayHasNotRead(t *testing.T) {
	tier.Nightly(t)
	_, n1, n2 := foundTwo(t, async)
	n1.exec("CREATE TABLE t (i int)")
	n1.exec("ALTER SYSTEM SET wal_keep_size = 0")
	n1.exec("SELECT pg_reload_conf()")
	const slot = " FROM pg_replication_slots WHERE slot_name = '" + unreadSlot + "'"
	await(t, "the slot exists", func() bool { return n1.holds("SELECT count(*) = 1" + slot) })
	conn := n1.conn()
	run := func(statements ...string) {
		t.Helper()
		for _, sql := range statements {
			_, err := conn.Exec(pgtest.Context(t), sql)
			pgtest.OK(t, err)
		}
	}
	run("SET synchronous_commit = off")
	// writeUnread writes segments and removes the old ones while the relay reads nothing.
	writeUnread := func(segments int, before func()) {
		t.Helper()
		n1.gate.mu.Lock() // the relay waits for its gate
		defer n1.gate.mu.Unlock()
		for range segments {
			run("INSERT INTO t VALUES (1)", "SELECT pg_switch_wal()", "CHECKPOINT")
		}
		before()
	}
	writeUnread(5, func() {})
	await(t, "n2 has all rows", func() bool { return n2.count("t") == 5 })
	if _, _, rejoined := n2.counts.read(); len(rejoined) > 1 {
		t.Errorf("n2 has rejoined by %v, want only its first clone", rejoined)
	}

	// A relay that stays behind does not fill the disk.
	run("ALTER SYSTEM SET max_wal_size = '32MB'", "SELECT pg_reload_conf()")
	writeUnread(5, func() {
		await(t, "the slot retains at most max_wal_size", func() bool {
			return n1.holds("SELECT pg_current_wal_lsn() - restart_lsn <= 32 * 1024 * 1024" + slot)
		})
	})

	run("ALTER SYSTEM SET wal_keep_size = '32MB'", "SELECT pg_reload_conf()")
	await(t, "the slot is dropped", func() bool { return n1.holds("SELECT count(*) = 0" + slot) })
}
