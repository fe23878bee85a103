package driver_test

import (
	"context"
	"database/sql"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// hiddenPairs returns the number of pairs of reads for each kind of read. Without the driver's check,
// the second read was older than the first in 1 pair of 200 with asynchronous replication, and in 1
// pair of 5 with synchronous replication.
func hiddenPairs() int { return tier.Size(100, 1000) }

// A replica can show a commit before the primary does, because the primary shows a commit only
// after the wait for synchronous standbys. Without such standbys, there is still a short time
// between the flush and the moment when the commit becomes visible. If a session has seen the
// commit on the replica, its next read on the primary must see it too.
func TestReadsOnThePrimaryAreNotOlderThanReadsOnAReplica(t *testing.T) {
	tier.CI(t)
	for name, settings := range map[string]map[string]string{
		"asynchronous": {},
		"synchronous":  {"synchronous_standby_names": "*", "synchronous_commit": "remote_apply"},
	} {
		t.Run(name, func(t *testing.T) {
			c := pgtest.New(t, pgtest.Options{Replicas: 1})
			ctx := pgtest.Context(t)
			db, writer := open(t, c), open(t, c)
			harness.Exec(t, ctx, db, "CREATE TABLE counter AS SELECT 0 AS n")
			pgtest.OK(t, c.WaitCaughtUp(ctx))
			pgtest.OK(t, c.Configure(ctx, c.Primary(), settings))
			awaitRoles(t, harness.ClusterOf(t, db), c.Primary(), 1)
			stop := writeFast(t, writer)
			defer stop()
			holdTransactions(t, c, 2)
			for name, read := range map[string]func(ctx context.Context) int{
				"strong": func(ctx context.Context) int {
					return harness.Value[int](t, helios.WithConsistency(ctx, helios.Strong), db, "SELECT n FROM counter")
				},
				"in a transaction": func(ctx context.Context) int {
					tx := beginTx(t, ctx, db, nil)
					defer tx.Rollback()
					return harness.Value[int](t, ctx, tx, "SELECT n FROM counter")
				},
				"default": func(ctx context.Context) int { return harness.Value[int](t, ctx, db, "SELECT n FROM counter") },
			} {
				older, session := 0, helios.WithSession(ctx, helios.NewSession())
				begun := time.Now()
				for range hiddenPairs() {
					saw := harness.Value[int](t, session, db, "SELECT n FROM counter")
					if read(session) < saw {
						older++
					}
				}
				t.Logf("FIGURES hidden commits, %s, %s: %d pairs of reads in %v", t.Name(), name, hiddenPairs(), time.Since(begun).Round(time.Millisecond))
				if older != 0 {
					t.Errorf("%s: %d of %d reads were older than the one before them", name, older, hiddenPairs())
				}
			}
		})
	}
}

// writeFast increments the counter without a pause until it is stopped.
func writeFast(t *testing.T, db *sql.DB) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(pgtest.Context(t))
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			if _, err := db.ExecContext(ctx, "UPDATE counter SET n = n + 1"); err != nil && ctx.Err() == nil {
				t.Errorf("write: %v", err)
				return
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// holdTransactions keeps n transactions open. Each has a transaction ID, because it has created a
// table.
func holdTransactions(t *testing.T, c *pgtest.Cluster, n int) {
	t.Helper()
	ctx := pgtest.Context(t)
	for range n {
		conn := c.Primary().Conn(t)
		harness.PgxExec(t, ctx, conn, "BEGIN; CREATE TEMP TABLE mine (n int)")
	}
}
