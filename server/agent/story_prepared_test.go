package agent

import (
	"testing"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// Only the first primary allows prepared transactions by its own configuration. Its standby gets the limit
// from the companion, and is promoted. It needs the limit for as long as it has a prepared transaction.
func TestAPromotedStandbyKeepsTheLimitsThatItsPreparedTransactionsNeed(t *testing.T) {
	tier.Nightly(t)
	m := newCluster(t, "n1", "n2")
	m.found(async)
	ctx, n1, n2 := pgtest.Context(t), m.nodes[0], m.nodes[1]
	restart := func(n *testNode, mode pgctl.StopMode) {
		t.Helper()
		pgtest.OK(t, n.pg.Stop(ctx, mode))
		await(t, n.member.Name+" runs again", func() bool { return n.count("t") >= 0 })
	}
	n1.exec("CREATE TABLE t (i int)")
	n1.exec("ALTER SYSTEM SET max_prepared_transactions = 5")
	restart(n1, pgctl.Fast)
	n1.exec("INSERT INTO t VALUES (1)")
	await(t, "n2 replays the row", func() bool { return n2.count("t") == 1 })
	n1.halt()
	n1.end()
	m.failover(n2, async)
	n2.exec("BEGIN; INSERT INTO t VALUES (2); PREPARE TRANSACTION 'open'")
	restart(n2, pgctl.Immediate)
	restart(n2, pgctl.Fast)
	n2.exec("COMMIT PREPARED 'open'")
	restart(n2, pgctl.Fast)
	if got := n2.count("t, pg_settings WHERE name = 'max_prepared_transactions' AND setting = '0'"); got != 2 {
		t.Errorf("rows with the server's own limit = %d, want 2", got)
	}
}
