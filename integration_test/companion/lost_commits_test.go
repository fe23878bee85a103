package companion_test

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A commit waits for a replica that is away. The primary's machine hangs, and an operator promotes the replica by force.
func TestTheHistorySaysThatLostCommitsWereNotConfirmed(t *testing.T) {
	tier.Nightly(t)
	c := startBulkCluster(t, companions.Options{Nodes: 2, Witness: true, Flags: []string{semisyncFlag, "--auto_failover=off"}})
	primary, replica := c.Nodes[0], c.Nodes[1]
	pgtest.OK(t, replica.Kill())
	conn := connectTo(t, primary)
	ctx, stop := context.WithCancel(pgtest.Context(t))
	var committing sync.WaitGroup
	defer committing.Wait()
	defer stop()
	committing.Go(func() {
		defer conn.Close(ctx)
		_, _ = conn.Exec(ctx, "INSERT INTO bulk VALUES ('')") // the stop of the primary ends it
	})
	harness.Await(t, "the commit to wait", func() bool {
		return queryOn[bool](t, primary, "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep')")
	})
	pgtest.OK(t, primary.Freeze())
	pgtest.OK(t, replica.Start())
	forceFailover(t, c, primary, replica)
	pgtest.OK(t, primary.Thaw())

	var loss failover.Loss
	harness.Await(t, "the history to name the saved WAL", func() bool {
		loss = lastLoss(t, replica)
		return loss.Dir != ""
	})
	if !strings.HasPrefix(loss.String(), "no confirmed commit") {
		t.Errorf("the history says that the failover has lost %s, want no confirmed commit", loss)
	}
}
