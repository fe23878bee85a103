package driver_test

import (
	"database/sql"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The next test makes strongReads reads. $HELIOS_TEST_STRONG_READS sets another number.
const (
	strongReads        = 200_000
	strongReadsInShort = 10_000
	strongReaders      = 32
)

// A strong read sees every write that was acknowledged before it began, also those of other programs.
// It also sees what earlier strong reads have seen. The only replica replays everything late. Most
// readers wait for it, and one asks the primary.
func TestStrongReadsSeeTheWritesOfOtherPrograms(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	writer, direct := open(t, c), open(t, c, "consistency=strong")
	waiting := open(t, c, "consistency=strong", "catch_up=1s", "pool_min_conns=10", "pool_max_conns=10")
	harness.Exec(t, pgtest.Context(t), writer, "CREATE TABLE counter (n bigint)")
	harness.Exec(t, pgtest.Context(t), writer, "INSERT INTO counter VALUES (0)")
	pgtest.OK(t, c.Lag(pgtest.Context(t), c.Nodes[1], time.Millisecond))
	harness.Await(t, "a strong read on the replica", func() bool {
		return harness.Value[bool](t, t.Context(), waiting, "SELECT pg_is_in_recovery() FROM counter")
	})

	var acknowledged, reads, stale atomic.Int64
	total := int64(workload(t, "HELIOS_TEST_STRONG_READS", strongReads, strongReadsInShort))
	var clients sync.WaitGroup
	clients.Go(func() {
		pace := time.Tick(time.Millisecond)
		for n := int64(1); reads.Load() < total && !t.Failed(); n++ {
			if _, err := writer.ExecContext(t.Context(), "UPDATE counter SET n = $1", n); err != nil {
				t.Errorf("write: %v", err)
				return
			}
			raiseTo(&acknowledged, n)
			<-pace
		}
	})
	for i := range strongReaders {
		reader := waiting
		if i == 0 {
			reader = direct
		}
		clients.Go(func() {
			for reads.Add(1) <= total && !t.Failed() {
				readCounter(t, reader, &acknowledged, &stale)
			}
		})
	}
	clients.Wait()
	t.Logf("FIGURES strong reads: %d, on the replica %d, stale %d, writes %d", total, harness.ClusterOf(t, waiting).Stats().Reads[c.Nodes[1].Addr()], stale.Load(), acknowledged.Load())
	if stale.Load() != 0 {
		t.Errorf("%d of %d strong reads missed a write that was acknowledged or read before", stale.Load(), total)
	}
}

// readCounter reads the counter, and counts the read as stale if it misses an acknowledged write.
// The value that it has read counts as acknowledged from then on.
func readCounter(t *testing.T, db *sql.DB, acknowledged, stale *atomic.Int64) {
	t.Helper()
	least := acknowledged.Load()
	var got int64
	if err := db.QueryRowContext(t.Context(), "SELECT n FROM counter").Scan(&got); err != nil {
		t.Errorf("read: %v", err)
		return
	}
	if got < least {
		stale.Add(1)
	}
	raiseTo(acknowledged, got)
}

// raiseTo sets v to n if n is greater.
func raiseTo(v *atomic.Int64, n int64) {
	for old := v.Load(); n > old && !v.CompareAndSwap(old, n); {
		old = v.Load()
	}
}

// The commit waits for a synchronous standby that does not exist. Meanwhile the replica shows it, but the
// primary does not. Open transactions look the same on the primary, but must not keep reads off the replica.
func TestStrongReadsDoNotShowACommitThatWaitsForAStandby(t *testing.T) {
	tier.Quick(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	db := open(t, c, "consistency=strong", "catch_up=1s")
	holdTransactions(t, c, 3)
	harness.Exec(t, ctx, db, "CREATE TABLE counter AS SELECT 0 AS n")
	pgtest.OK(t, c.Configure(ctx, c.Primary(), map[string]string{"synchronous_standby_names": "absent"}))
	pgtest.OK(t, c.Primary().Exec(ctx, "CHECKPOINT")) // commits wait only after the checkpointer has read the setting
	harness.Await(t, "a strong read on the replica", func() bool { return harness.Value[bool](t, ctx, db, "SELECT pg_is_in_recovery() FROM counter") })

	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() {
		if _, err := db.ExecContext(ctx, "UPDATE counter SET n = 1"); err != nil {
			t.Errorf("write: %v", err)
		}
	})
	const read = "SELECT n FROM counter"
	harness.Await(t, "the commit on the replica", func() bool { return harness.Value[int](t, helios.Node(ctx, c.Nodes[1].Addr()), db, read) == 1 })
	if got := harness.Value[int](t, ctx, db, read); got != 0 {
		t.Errorf("while the commit waits, a strong read returns %d, want 0 as on the primary", got)
	}
	pgtest.OK(t, c.Configure(ctx, c.Primary(), map[string]string{"synchronous_standby_names": ""}))
	writer.Wait()
	if got := harness.Value[int](t, ctx, db, read); got != 1 {
		t.Errorf("after the commit, a strong read returns %d, want 1", got)
	}
}
