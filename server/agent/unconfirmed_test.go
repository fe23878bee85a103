package agent

import (
	"testing"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A commit waits when the primary is to be shut down. The other sessions end while it still waits.
func TestReadersEndBeforeAWaitingCommit(t *testing.T) {
	tier.CI(t)
	m := newCluster(t, "n1")
	m.found(async)
	ctx, n1 := pgtest.Context(t), m.nodes[0]
	n1.exec("CREATE TABLE t (i int)")
	reader, writer := n1.conn(), n1.conn()
	pgtest.OK(t, n1.drainer.endReaders(ctx))
	pgtest.OK(t, reader.Ping(ctx)) // no commit waits

	m.setGate(semisync("absent"))
	await(t, "the gate waits for a standby", func() bool { return n1.gate.state().Set.K == 1 })
	done := make(chan error, 1)
	go func() {
		_, err := writer.Exec(ctx, "INSERT INTO t VALUES (1)")
		done <- err
	}()
	await(t, "the commit waits", func() bool { return n1.count("pg_stat_activity WHERE wait_event = 'SyncRep'") == 1 })
	pgtest.OK(t, n1.drainer.endReaders(ctx))
	if reader.Ping(ctx) == nil || n1.count("t") != -1 {
		t.Error("an open or a new session can still read")
	}
	m.setGate(async)
	if err := <-done; err != nil {
		t.Errorf("the commit = %v, want that it waits until it is confirmed", err)
	}
}
