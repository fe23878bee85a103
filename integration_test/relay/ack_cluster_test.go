package relay_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/wal"
	"github.com/heliosdb/helios/wal/relay"
)

// syncName is the application_name of the relays that synchronous commits wait for.
const syncName = "relay"

// newSyncCluster starts a cluster whose synchronous commits wait for a relay called syncName.
// Commits are not synchronous unless a session asks for it: see beginCommit.
func newSyncCluster(t testing.TB, replicas int) *pgtest.Cluster {
	t.Helper()
	c := pgtest.New(t, pgtest.Options{Replicas: replicas, Settings: map[string]string{
		"synchronous_standby_names": syncName,
		"synchronous_commit":        "local",
	}})
	pgtest.OK(t, c.Primary().Exec(pgtest.Context(t), "CREATE TABLE t (n int)"))
	harness.CommitsWait(t, c.Primary())
	return c
}

// acknowledging configures a relay as the one that synchronous commits wait for.
func acknowledging(t testing.TB, policy string) func(*relay.Config) {
	t.Helper()
	p, err := relay.ParsePolicy(policy)
	pgtest.OK(t, err)
	return func(cfg *relay.Config) { cfg.Name, cfg.Acknowledge = syncName, p }
}

// A commit is an INSERT of one row into table t that may still be running.
type commit struct {
	t       testing.TB
	primary *pgtest.Node
	pid     uint32
	done    chan error // receives the result once
}

// beginCommit inserts n in a new session. The parameter level is the session's synchronous_commit.
func beginCommit(t testing.TB, primary *pgtest.Node, level string, n int) *commit {
	t.Helper()
	ctx, cancel := context.WithCancel(pgtest.Context(t))
	conn, err := primary.Connect(ctx)
	pgtest.OK(t, err)
	harness.PgxExec(t, ctx, conn, "SET synchronous_commit = "+level)
	c := &commit{t: t, primary: primary, pid: conn.PgConn().PID(), done: make(chan error, 1)}
	var running sync.WaitGroup
	running.Go(func() {
		defer conn.Close(context.Background())
		_, err := conn.Exec(ctx, "INSERT INTO t VALUES ($1)", n)
		c.done <- err
	})
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
	return c
}

// waits() checks that the commits wait for standbys, and that they still wait after the relay has
// sent its positions to the primary again.
func waits(t testing.TB, r *relayUnderTest, commits ...*commit) {
	t.Helper()
	ctx := pgtest.Context(t)
	for _, c := range commits {
		c.awaitWait(ctx)
	}
	awaitStatusUpdate(ctx, t, r.Relay, commits[0].primary)
	for _, c := range commits {
		c.stillWaits()
	}
}

// awaitWait returns when the commit waits for standbys.
func (c *commit) awaitWait(ctx context.Context) {
	c.t.Helper()
	pgtest.OK(c.t, c.primary.Await(ctx, "SELECT coalesce(bool_or(wait_event = 'SyncRep'), false) FROM pg_stat_activity WHERE pid = $1", int64(c.pid)))
}

// stillWaits checks that the commit has not returned.
func (c *commit) stillWaits() {
	c.t.Helper()
	select {
	case err := <-c.done:
		c.t.Fatalf("a commit returned %v, want it to wait", err)
	default:
	}
}

// returns() waits until the commit returns without an error.
func (c *commit) returns() {
	c.t.Helper()
	select {
	case err := <-c.done:
		pgtest.OK(c.t, err)
	case <-time.After(harness.AwaitLimit):
		c.t.Fatal("a commit still waits after ", harness.AwaitLimit)
	}
}

// awaitStatusUpdate returns when the relay has sent its current positions to the primary.
func awaitStatusUpdate(ctx context.Context, t testing.TB, r *relay.Relay, primary *pgtest.Node) {
	t.Helper()
	now := harness.ValueOf[time.Time](t, ctx, primary, "SELECT clock_timestamp()")
	r.Release() // otherwise the relay sends its positions only once a second
	pgtest.OK(t, primary.Await(ctx, "SELECT coalesce(bool_or(reply_time > $1), false) FROM pg_stat_replication WHERE application_name = $2", now, syncName))
}

// reportedPositions are the relay's positions in the primary's pg_stat_replication.
type reportedPositions struct{ Write, Flush, Replay pgtype.Text }

func positionsOf(ctx context.Context, t testing.TB, primary *pgtest.Node, name string) reportedPositions {
	t.Helper()
	conn, err := primary.Connect(ctx)
	pgtest.OK(t, err)
	defer conn.Close(ctx)
	rows, err := conn.Query(ctx, "SELECT write_lsn::text, flush_lsn::text, replay_lsn::text FROM pg_stat_replication WHERE application_name = $1", name)
	pgtest.OK(t, err)
	known, err := pgx.CollectExactlyOneRow(rows, pgx.RowToStructByPos[reportedPositions])
	pgtest.OK(t, err)
	return known
}

// awaitHead returns when the relay has the WAL up to a position.
func awaitHead(t testing.TB, r *relay.Relay, at wal.LSN) {
	t.Helper()
	harness.Await(t, "the relay to have the WAL up to "+at.String(), func() bool { return r.Status().Head >= at })
}

// subscriber returns the relay's metrics of the subscriber with this name, and false if there is
// none.
func subscriber(r *relay.Relay, name string) (relay.SubscriberMetrics, bool) {
	for _, s := range r.Status().Subscribers {
		if s.Name == name {
			return s, true
		}
	}
	return relay.SubscriberMetrics{}, false
}

// awaitConfirmed returns when each of the named subscribers has confirmed to the relay that it has
// flushed the primary's WAL up to the current position.
func awaitConfirmed(ctx context.Context, t testing.TB, r *relay.Relay, primary *pgtest.Node, names ...string) {
	t.Helper()
	at := harness.WrittenOn(ctx, t, primary)
	for _, name := range names {
		harness.Await(t, name+" to flush "+at.String(), func() bool {
			s, ok := subscriber(r, name)
			return ok && s.Confirmed.Flush >= at
		})
	}
}
