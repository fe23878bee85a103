package driver_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// Every job is announced by a notification. The primary crashes while jobs are added. The listener
// learns of all jobs that the new primary has, because it reads the table when it may have missed
// notifications.
func TestNotificationsLeadToEveryJobInAFailover(t *testing.T) {
	tier.CI(t)
	const channel = `new "jobs"; today`
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	db := open(t, c)
	ctx := pgtest.Context(t)
	harness.Exec(t, ctx, db, "CREATE TABLE job (id text PRIMARY KEY DEFAULT gen_random_uuid())")
	pgtest.OK(t, c.WaitCaughtUp(ctx))

	var known sync.Map // from the id of a job to true
	var told, missed atomic.Int64
	ctx, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() {
		err := helios.Listen(ctx, db, channel, func(ctx context.Context, n helios.Notification) error {
			if n.Missed {
				missed.Add(1)
				for _, id := range jobs(t, ctx, db) {
					known.Store(id, true)
				}
				return nil
			}
			told.Add(1)
			known.Store(n.Payload, true)
			return nil
		})
		if !errors.Is(err, context.Canceled) {
			t.Errorf("Listen = %v, want %v", err, context.Canceled)
		}
	})
	running.Go(func() {
		for pace := time.Tick(2 * time.Millisecond); ctx.Err() == nil; <-pace { // the crash makes some writes fail
			db.ExecContext(ctx, "WITH new AS (INSERT INTO job DEFAULT VALUES RETURNING id) SELECT pg_notify($1, id) FROM new", channel)
		}
	})

	harness.Await(t, "notifications of the first primary", func() bool { return told.Load() >= 100 })
	pgtest.OK(t, c.Kill(c.Primary()))
	pgtest.OK(t, c.Promote(ctx, c.Nodes[1]))
	before := told.Load()
	harness.Await(t, "notifications of the new primary", func() bool { return told.Load() >= before+100 })

	if n := missed.Load(); n < 2 {
		t.Errorf("the handler got Missed %d times, want it at the beginning and after the failover", n)
	}
	all := jobs(t, ctx, db)
	harness.Await(t, "the listener to know all jobs", func() bool {
		for _, id := range all {
			if _, ok := known.Load(id); !ok {
				return false
			}
		}
		return true
	})
}

// jobs returns the ids of all jobs that the primary has.
func jobs(t *testing.T, ctx context.Context, db harness.Executor) []string {
	var ids string
	err := db.QueryRowContext(ctx, "SELECT coalesce(string_agg(id, ' '), '') FROM job", helios.OnPrimary).Scan(&ids)
	if err != nil && ctx.Err() == nil {
		t.Errorf("reading the jobs: %v", err)
	}
	return strings.Fields(ids)
}
