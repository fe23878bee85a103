package companion_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl/account"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

// A replica's machine dies while its walreceiver writes the first segment of a new timeline. That moment
// is too short to hit, so the replica dies earlier, and the test writes what it would have received.
func TestAReplicaThatDiedInATimelineSwitchReturns(t *testing.T) {
	tier.Nightly(t)
	c := startBulkCluster(t, companions.Options{Nodes: 3})
	old, next, replica := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	execOn(t, old, "SELECT pg_switch_wal()", "INSERT INTO bulk VALUES ('old')")
	awaitReceived(t, c, old, replica)
	pgtest.OK(t, replica.Kill())
	execOn(t, old, "CREATE TABLE filler AS SELECT generate_series(1, 5000)")
	awaitSwitchover(t, c, next) // the replica may have been the leader
	execOn(t, next, "INSERT INTO bulk VALUES ('new')")

	receiveHalfOfFirstSegment(t, replica, next)
	pgtest.OK(t, replica.Start())
	awaitBulletin(t, c, "all nodes follow "+next.Name, companions.Healthy(3))
	harness.Await(t, replica.Name+" to have both rows", func() bool { return valueOn(t, replica, "SELECT count(*)::text FROM bulk") == "2" })
}

// receiveHalfOfFirstSegment gives a stopped replica the last segment of timeline 1, the history of timeline 2,
// and half of the WAL that the first segment of timeline 2 has before the switch point.
func receiveHalfOfFirstSegment(t *testing.T, replica, primary *companions.Node) {
	t.Helper()
	const size, second = wal.SegmentSize(16 << 20), wal.Timeline(2)
	owner, err := account.OwnerOf(replica.Dir)
	pgtest.OK(t, err)
	write := func(name string, content []byte) {
		pgtest.OK(t, owner.WriteFile(filepath.Join(replica.Dir, "pg_wal", name), string(content)))
	}
	file, err := os.ReadFile(filepath.Join(primary.Dir, "pg_wal", second.HistoryFile()))
	pgtest.OK(t, err)
	write(second.HistoryFile(), file)
	history, err := wal.ParseHistory(second, file)
	pgtest.OK(t, err)
	fork, _ := history.Begin(second)
	segment, err := os.ReadFile(filepath.Join(primary.Dir, "pg_wal", size.Name(second, fork)))
	pgtest.OK(t, err)
	before := fork - size.Start(fork)
	clear(segment[before:])
	write(size.Name(1, fork), segment)
	clear(segment[(before / 2).PageStart():])
	write(size.Name(second, fork), segment)
}
