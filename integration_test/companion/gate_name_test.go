package companion_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// confirmEverything connects a replication client with a name, which confirms more WAL than the test writes.
func confirmEverything(t *testing.T, n *companions.Node, name string) {
	t.Helper()
	ctx := pgtest.Context(t)
	client := harness.ReplicationClient(ctx, t, "postgres://postgres@"+n.Postgres+"/?sslmode=disable&application_name="+name)
	t.Cleanup(func() { client.Close() })
	id, err := client.Identify(ctx)
	pgtest.OK(t, err)
	_, _, err = client.Start(ctx, "", id.Flush, id.Timeline, "")
	pgtest.OK(t, err)
	harness.Await(t, name+" to stream", func() bool {
		return queryOn[bool](t, n, "SELECT count(*) > 0 FROM pg_stat_replication WHERE application_name = $1 AND client_addr IS NOT NULL AND state = 'streaming'", name)
	})
	far := id.Flush + 1<<30
	pgtest.OK(t, client.SendStatus(replication.Status{Write: far, Flush: far, Apply: far, SentAt: time.Now()}))
}

// A subscription has its own name as application_name.
func TestAClientNamedHeliosConfirmsNoCommit(t *testing.T) {
	tier.CI(t)
	c := startCompanions(t, companions.Options{Nodes: 1})
	n := c.Nodes[0]
	pgtest.OK(t, n.StopCompanion())
	confirmEverything(t, n, "helios")
	conn := connectTo(t, n)
	defer conn.Close(context.Background())
	var writing sync.WaitGroup
	var acknowledged atomic.Bool
	defer writing.Wait()
	writing.Go(func() {
		_, err := conn.Exec(pgtest.Context(t), "CREATE TABLE t ()")
		acknowledged.Store(err == nil)
	})
	harness.Await(t, "the commit to wait", func() bool {
		return acknowledged.Load() || queryOn[bool](t, n, "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
	})
	if acknowledged.Load() || !queryOn[bool](t, n, "SELECT bool_and(sync_priority = 0) FROM pg_stat_replication") {
		t.Fatal("the client confirms commits in place of the companion")
	}
	pgtest.OK(t, n.Start())
	writing.Wait()
}

func TestAClientWithTheNameOfTheGateIsFound(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 1})
	confirmEverything(t, c.Nodes[0], pgctl.GateName)
	awaitFinding(t, c, "gate_taken", c.Nodes[0], "application_name")
}
