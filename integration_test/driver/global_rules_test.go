package driver_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

const trackedRead = "SELECT v FROM tracked"

// A trackedTable has one row, which global reads get from a replica with the help of a tracker.
type trackedTable struct {
	*pgtest.Cluster
	t       *testing.T
	db      *sql.DB
	tracker *pgtest.Proxy
	callers int
}

// scripts/test-rules removes the rules of package fresh that need a tracker, and requires a stale read here.
func TestNoReadWithATrackerIsStale(t *testing.T) {
	tier.Nightly(t)
	const update = "UPDATE tracked SET v = 1"
	for name, commit := range map[string]func(ctx context.Context, s *trackedTable){
		"tracker with the commit": func(ctx context.Context, s *trackedTable) {
			pgtest.OK(s.t, s.Replicas()[0].Exec(ctx, "SELECT pg_wal_replay_pause()"))
			pgtest.OK(s.t, s.Primary().Exec(ctx, update))
		},
		"tracker that is late": func(ctx context.Context, s *trackedTable) {
			pgtest.OK(s.t, s.Replicas()[0].Exec(ctx, "SELECT pg_wal_replay_pause()"))
			s.tracker.Delay(time.Second)
			pgtest.OK(s.t, s.Primary().Exec(ctx, update))
		},
		"tracker and a default": func(ctx context.Context, s *trackedTable) {
			pgtest.OK(s.t, s.Primary().Exec(ctx, "CREATE ROLE hasty; ALTER ROLE hasty SET synchronous_commit = off"))
			pgtest.OK(s.t, s.WaitCaughtUp(ctx))
			s.awaitFiles(ctx)
			pgtest.OK(s.t, s.Primary().Exec(ctx, "SET synchronous_commit = off; "+update)) // as that role would
		},
	} {
		for way, callers := range map[string]int{"alone": 1, "group": 8} {
			t.Run(name+"/"+way, func(t *testing.T) {
				s, ctx := startTrackedTable(t, callers), pgtest.Context(t)
				commit(ctx, s)
				shared := harness.ClusterOf(t, s.db).Stats().SharedReads
				stale := s.read(ctx)
				switch inGroup := harness.ClusterOf(t, s.db).Stats().SharedReads > shared; {
				case stale && inGroup == (callers > 1):
					t.Error("stale read: it has not seen the update")
				case stale:
					t.Error("a read that was sent in another way has not seen the update")
				}
			})
		}
	}
}

func startTrackedTable(t *testing.T, callers int) *trackedTable {
	t.Helper()
	settings := map[string]string{"autovacuum": "off", "wal_writer_delay": "10s"}
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1, Settings: settings}), pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE tracked AS SELECT 0 AS v; CREATE TABLE other ()"))
	address := fmt.Sprint("127.0.0.1:", harness.FreePort(t))
	startTracker(t, c, address)
	s := &trackedTable{Cluster: c, t: t, tracker: harness.StartProxy(t, address), callers: callers}
	s.db = open(t, c, "consistency=global", "catch_up=0", "pool_max_conns=2", "companion_sslmode=disable", "tracker="+s.tracker.Addr())
	s.awaitHelp(ctx)
	return s
}

// awaitFiles waits until the read needs less than all commits, so the driver knows the table's files. It executes no read, because that
// would find the default without the tracker.
func (s *trackedTable) awaitFiles(ctx context.Context) {
	pgtest.OK(s.t, s.Primary().Exec(ctx, "INSERT INTO other DEFAULT VALUES"))
	end := harness.ValueOf[string](s.t, ctx, s.Primary(), "SELECT pg_current_wal_flush_lsn()::text")
	all, err := wal.ParseLSN(end)
	pgtest.OK(s.t, err)
	harness.Await(s.t, "the files of the table", func() bool {
		route, err := harness.ClusterOf(s.t, s.db).Explain(ctx, trackedRead)
		pgtest.OK(s.t, err)
		needed, err := wal.ParseLSN(route.Want)
		return err == nil && needed < all
	})
}

// awaitHelp reads until the tracker has helped for long enough that the driver knows the table's files, and trusts the text in a group.
func (s *trackedTable) awaitHelp(ctx context.Context) {
	rounds := 0
	harness.Await(s.t, "reads with the tracker", func() bool {
		s.read(ctx)
		if status := harness.ClusterOf(s.t, s.db).Status().Tracker; status != nil && status.Reason == "" {
			rounds++
		}
		return rounds >= 100
	})
}

// read reports whether one of the callers has seen the first value.
func (s *trackedTable) read(ctx context.Context) bool {
	var all sync.WaitGroup
	var old atomic.Bool
	for range s.callers {
		all.Go(func() {
			var v int
			if err := s.db.QueryRowContext(ctx, trackedRead).Scan(&v); err != nil {
				s.t.Error(err)
			} else if v == 0 {
				old.Store(true)
			}
		})
	}
	all.Wait()
	return old.Load()
}
