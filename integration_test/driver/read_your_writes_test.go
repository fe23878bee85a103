package driver_test

import (
	"context"
	"database/sql"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The test makes pairs of a write and a read of the same row, with 64 clients at once. One replica
// replays everything 200 ms late, the other one at once.
const (
	pairsInAll   = 100_000
	pairsInShort = 2_500
	pairClients  = 64
	pairDelay    = 200 * time.Millisecond
)

// pairs returns the number of pairs for each client. $HELIOS_TEST_PAIRS sets the number for all
// clients together.
func pairs(t *testing.T) int {
	t.Helper()
	return (workload(t, "HELIOS_TEST_PAIRS", pairsInAll, pairsInShort) + pairClients - 1) / pairClients
}

// workload returns the number in an environment variable. If that is not set, it returns full, or short
// with -short.
func workload(t *testing.T, variable string, full, short int) int {
	t.Helper()
	if text := os.Getenv(variable); text != "" {
		n, err := strconv.Atoi(text)
		pgtest.OK(t, err)
		return n
	}
	return tier.Size(short, full)
}

func TestNoReadMissesTheWriteBeforeIt(t *testing.T) {
	tier.Quick(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	late, fresh := c.Nodes[1], c.Nodes[2]
	setup := open(t, c)
	harness.Exec(t, pgtest.Context(t), setup, "CREATE TABLE pair (client int PRIMARY KEY, n int) WITH (fillfactor = 10)")
	harness.Exec(t, pgtest.Context(t), setup, "INSERT INTO pair SELECT i, 0 FROM generate_series(0, 63) i")
	pgtest.OK(t, c.WaitCaughtUp(pgtest.Context(t)))
	pgtest.OK(t, c.Lag(pgtest.Context(t), late, pairDelay))

	whole := func(ctx context.Context) context.Context { return ctx }
	own := func(ctx context.Context) context.Context { return helios.WithSession(ctx, helios.NewSession()) }
	for name, tt := range map[string]struct {
		session   func(context.Context) context.Context
		pairs     int  // number of writes of each client
		reads     int  // number of reads after each write
		offloaded bool // true if the fresh replica must answer some reads
	}{
		"one session for the whole handle": {whole, pairs(t), 1, false},
		"a session for each client":        {own, pairs(t) / 4, 4, true},
	} {
		t.Run(name, func(t *testing.T) {
			db := open(t, c)
			known := harness.ClusterOf(t, db)
			begun := time.Now()
			reads, stale := writeAndRead(t, db, tt.session, tt.pairs, tt.reads)
			took := time.Since(begun)
			if stale != 0 {
				t.Errorf("%d of %d reads missed the write before them", stale, reads)
			}
			st := known.Stats()
			share := func(n *pgtest.Node) float64 { return float64(st.Reads[n.Addr()]) / float64(reads) }
			t.Logf("FIGURES pairs: %d writes, %d reads, %d stale, in %v; reads on the primary %.1f %%, late replica %.1f %%, fresh replica %.1f %%; %d answers of replicas that were behind",
				tt.pairs*pairClients, reads, stale, took.Round(time.Millisecond),
				100*share(c.Primary()), 100*share(late), 100*share(fresh), st.Behind)
			if tt.offloaded && share(fresh) == 0 {
				t.Error("the fresh replica answered no read, want some")
			}
		})
	}
}

// writeAndRead lets every client write its row and read it. It returns the number of reads, and how
// many of them missed the write.
func writeAndRead(t *testing.T, db *sql.DB, session func(context.Context) context.Context, pairs, readsEach int) (reads, stale int64) {
	t.Helper()
	var missed atomic.Int64
	var clients sync.WaitGroup
	for client := range pairClients {
		clients.Go(func() {
			ctx := session(t.Context())
			for n := 1; n <= pairs; n++ {
				if _, err := db.ExecContext(ctx, "UPDATE pair SET n = $2 WHERE client = $1", client, n); err != nil {
					t.Errorf("write: %v", err)
					return
				}
				for range readsEach {
					var got int
					if err := db.QueryRowContext(ctx, "SELECT n FROM pair WHERE client = $1", client).Scan(&got); err != nil {
						t.Errorf("read: %v", err)
						return
					}
					if got != n {
						missed.Add(1)
					}
				}
			}
		})
	}
	clients.Wait()
	return int64(pairs) * pairClients * int64(readsEach), missed.Load()
}
