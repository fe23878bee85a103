package companion_test

import (
	"slices"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/topology"
)

// With the default wal_level, the companions name the slots that a switchover would leave behind.
func TestSlotsThatStayBehindAreNamedWithTheDefaultWALLevel(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 1})
	primary := primaryOf(t, c)
	execOn(t, primary, "SELECT pg_create_physical_replication_slot('archive', true)")
	want := []string{"archive"}
	if harness.Major >= 19 {
		execOn(t, primary, "SELECT pg_create_logical_replication_slot('sub', 'pgoutput', failover => true)")
		want = append(want, "sub")
	}
	awaitBulletin(t, c, "the slots are named", func(b *topology.Bulletin) bool { return slices.Equal(b.Nodes[0].BoundSlots, want) })
}

// The companion of the primary cannot create a slot. PostgreSQL then drops the other temporary slots of its
// session. Subscribers continue when slots are free again.
func TestLogicalSubscribersContinueAfterAnErrorOfTheCompanion(t *testing.T) {
	tier.Nightly(t)
	if harness.Major < 17 {
		t.Skip("needs PostgreSQL 17")
	}
	c := startDecoding(t, companions.Options{Nodes: 3})
	primary, standby := primaryOf(t, c), standbyOf(t, c)
	awaitFlushSlots := func(want string) {
		t.Helper()
		harness.Await(t, want+" slots for what the standbys have flushed", func() bool {
			return valueOn(t, primary, "SELECT count(*)::text FROM pg_replication_slots WHERE slot_name ~ '^helios_flushed_'") == want
		})
	}
	execOn(t, primary, "CREATE TABLE t (n int)")
	execOn(t, primary, "SELECT pg_create_logical_replication_slot('sub', 'test_decoding', failover => true)")
	awaitFlushSlots("2")
	pgtest.OK(t, standby.Kill())
	awaitFlushSlots("1")
	execOn(t, primary, `SELECT pg_create_physical_replication_slot('other_' || i)
		FROM generate_series(1, current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots)) i`)
	pgtest.OK(t, standby.Start())
	awaitFlushSlots("0")
	execOn(t, primary, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name ~ '^other_'")
	awaitFlushSlots("2")
	execOn(t, primary, "INSERT INTO t VALUES (1)")
	if got := valueOn(t, primary, "SELECT count(*)::text FROM pg_logical_slot_get_changes('sub', NULL, NULL) WHERE data ~ 'INSERT'"); got != "1" {
		t.Errorf("inserts that the subscriber gets: %s, want 1", got)
	}
}
