package driver_test

import (
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/freshcheck"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// Each check makes at least globalReads reads. $HELIOS_TEST_GLOBAL_READS sets another number.
const (
	globalReads        = 100_000
	globalReadsInShort = 1_500
	globalReaders      = 24
)

// globalLag is the delay with which the fastest standby replays commits.
const globalLag = 3 * time.Millisecond

// patientlyGlobal lets replicas answer also on a busy machine.
var patientlyGlobal = []string{"consistency=global", "catch_up=10s", "pool_max_conns=16"}

// A global read sees the last commit of a program that does not use helios, however it reads.
func TestGlobalReadsSeeEveryCommitThroughFailovers(t *testing.T) {
	tier.CI(t)
	for _, tt := range []struct {
		name  string
		tier  func(testing.TB)
		start func(*testing.T, *frontCluster) front
	}{
		{"direct", tier.CI, noFront},
		{"pgbouncer-old", tier.Nightly, poolerForEachNode(fronts.PgBouncer{Old: true})},
		{"pgbouncer-new", tier.Nightly, poolerForEachNode(fronts.PgBouncer{})},
		{"transaction-ids", tier.Nightly, revokedWALFunctions},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.tier(t)
			c := newFrontCluster(t)
			createCounter(t, c.Cluster)
			f := tt.start(t, c)
			k := startChecker(t, c.Cluster, f.open(t, patientlyGlobal...))
			third := workload(t, "HELIOS_TEST_GLOBAL_READS", globalReads, globalReadsInShort)/3 + 1
			check := func() {
				pgtest.OK(t, c.Lag(pgtest.Context(t), c.standbys[0], globalLag))
				awaitGlobalReads(t, k, third)
			}
			check()
			if failed := k.Counts().Errors; len(failed) > 0 {
				t.Errorf("reads have failed without a fault: %v", failed)
			}
			c.switchOver(t, f)
			check()
			c.crash(t, f)
			check()
		})
	}
}

// The answers of the primary are late, so many commits are acknowledged while one is on its way. scripts/test-rules
// shows that this test fails if a read uses such an answer.
func TestGlobalReadsUseNoQueryThatWasSentBeforeThem(t *testing.T) {
	tier.Quick(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Proxied: true})
	createCounter(t, c)
	pgtest.OK(t, c.Lag(pgtest.Context(t), c.Nodes[1], 4*globalLag))
	c.Primary().Proxy.Delay(globalLag)
	awaitGlobalReads(t, startChecker(t, c, open(t, c, patientlyGlobal...)), globalReadsInShort)
}

// createCounter also lets replay wait for readers. The pruning of old versions of the counter would end their
// transactions once a standby has been behind for max_standby_streaming_delay.
func createCounter(t *testing.T, c *pgtest.Cluster) {
	t.Helper()
	for _, n := range c.Nodes {
		pgtest.OK(t, c.Configure(pgtest.Context(t), n, map[string]string{"max_standby_streaming_delay": "-1"}))
	}
	pgtest.OK(t, c.Primary().Exec(pgtest.Context(t), freshcheck.Schema))
	pgtest.OK(t, c.WaitCaughtUp(pgtest.Context(t)))
}

// startChecker starts readers on db, and a writer that uses neither a proxy nor a front. At the end of the test
// no read may have been stale.
func startChecker(t *testing.T, c *pgtest.Cluster, db *sql.DB) *freshcheck.Checker {
	t.Helper()
	var addrs []string
	for _, n := range c.Nodes {
		addrs = append(addrs, n.DirectAddr())
	}
	writer, err := pgx.ParseConfig(strings.Replace(c.Nodes[0].DSN("target_session_attrs=read-write"), addrs[0], strings.Join(addrs, ","), 1))
	pgtest.OK(t, err)
	k, err := freshcheck.Start(freshcheck.Options{DB: db, Writer: writer, Readers: globalReaders})
	pgtest.OK(t, err)
	t.Cleanup(func() {
		k.Close()
		counts := k.Counts()
		t.Log("FIGURES global:", counts)
		for text, n := range counts.Errors {
			t.Logf("%d times: %s", n, text)
		}
		if err := counts.Err(); err != nil {
			t.Error(err)
		}
	})
	return k
}

// awaitGlobalReads waits until replicas answer each way to read, and then for n more reads beside the writer. Replicas
// must answer most of them.
func awaitGlobalReads(t *testing.T, k *freshcheck.Checker, n int) {
	t.Helper()
	progress := func(since freshcheck.Counts) freshcheck.Counts {
		pgtest.OK(t, harness.Poll(pgtest.Context(t), 5*time.Millisecond, func() error { return k.Counts().Progressed(since) }))
		return k.Counts()
	}
	before := progress(k.Counts())
	harness.Await(t, "replicas to answer at least half of the reads", func() bool {
		after := progress(before)
		for after.Reads < before.Reads+n {
			after = progress(after)
		}
		reads, onReplicas := after.Reads-before.Reads, after.OnReplicas-before.OnReplicas
		before = after
		return 2*onReplicas >= reads
	})
}
