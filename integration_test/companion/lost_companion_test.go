package companion_test

import (
	"context"
	"errors"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A primary loses its companion and continues to run. After another node has taken over, the old
// primary reports no write as successful, not even if the client cancels the wait for the commit
// gate.
func TestAPrimaryThatLostItsCompanionTakesNoWrites(t *testing.T) {
	tier.Nightly(t)
	for _, tt := range []struct {
		name  string
		lose  func(*companions.Node) error
		back  func(*companions.Node) error
		flags []string
	}{
		{"killed", (*companions.Node).KillCompanion, restart, nil},
		{"killed, semisync", (*companions.Node).KillCompanion, restart, []string{semisyncFlag}},
		{"frozen", (*companions.Node).FreezeCompanion, (*companions.Node).ThawCompanion, nil},
		{"stopped", (*companions.Node).StopCompanion, restart, nil},
		{"stopped with relaxed fencing", (*companions.Node).StopCompanion, restart, []string{"--fencing=relaxed"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := startCompanions(t, companions.Options{Nodes: 3, Flags: tt.flags})
			old := primaryOf(t, c)
			harness.PgxExec(t, pgtest.Context(t), connectTo(t, old), "CREATE TABLE late (id int)")
			pgtest.OK(t, tt.lose(old))
			awaitBulletin(t, c, "another node is the primary", companions.NewPrimary(old.Name))
			wantNoWrites(t, old, "late")
			pgtest.OK(t, tt.back(old))
			awaitBulletin(t, c, "the old primary is a replica", companions.Healthy(3))
		})
	}
}

// wantNoWrites fails the test if a replaced primary reports a write to the table as successful.
func wantNoWrites(t *testing.T, old *companions.Node, table string) {
	t.Helper()
	for _, write := range []string{
		"INSERT INTO " + table + " VALUES (-1)",
		"SET synchronous_commit = local; INSERT INTO " + table + " VALUES (-2)",
		"BEGIN READ WRITE; INSERT INTO " + table + " VALUES (-3); COMMIT",
	} {
		if err := execCancelled(t, old, write); err == nil {
			t.Errorf("%s on the old primary succeeded, want an error", write)
		} else {
			t.Logf("%s: %v", write, err)
		}
	}
}

// execCancelled runs a statement on a new connection to a node. When the statement has waited for a
// standby for one second, execCancelled cancels it.
func execCancelled(t *testing.T, n *companions.Node, sql string) error {
	t.Helper()
	ctx, cancel := context.WithTimeoutCause(t.Context(), harness.AwaitLimit, errors.New("the statement was not cancelled"))
	defer cancel()
	conn, err := reach(ctx, n)
	if err != nil {
		return err
	}
	defer conn.Close(context.Background())
	done := make(chan error, 1)
	go func() {
		_, err := conn.PgConn().Exec(ctx, sql).ReadAll()
		done <- err
	}()
	for {
		select {
		case err := <-done:
			return err
		default:
		}
		if waitsForStandby(ctx, t, n, conn.PgConn().PID(), "1s") {
			conn.PgConn().CancelRequest(ctx)
		}
	}
}

// waitsForStandby reports whether a session waits for a synchronous standby. The parameter since is
// an SQL interval: the session's statement must have begun longer ago than that.
func waitsForStandby(ctx context.Context, t *testing.T, n *companions.Node, pid uint32, since string) (waits bool) {
	t.Helper()
	conn, err := reach(ctx, n)
	if err != nil {
		return false // the server has ended, and the session with it
	}
	defer conn.Close(context.Background())
	err = conn.QueryRow(ctx, "SELECT wait_event = 'SyncRep' AND clock_timestamp() - query_start > $2::interval FROM pg_stat_activity WHERE pid = $1", pid, since).Scan(&waits)
	return err == nil && waits
}

// All companions are killed, and are back within hard_stop_grace. The primary's server continues to
// run, with its waiting commit.
func TestAPrimaryOutlivesAllCompanions(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 3, Flags: []string{"--hard_stop_grace=1m"}})
	primary := primaryOf(t, c)
	conn := connectTo(t, primary)
	defer conn.Close(context.Background())
	ctx := pgtest.Context(t)
	harness.PgxExec(t, ctx, conn, "CREATE TABLE kept (id int)")
	onEach(t, c.Nodes, (*companions.Node).KillCompanion)
	done := make(chan error, 1)
	go func() {
		_, err := conn.Exec(ctx, "INSERT INTO kept VALUES (1)")
		done <- err
	}()
	harness.Await(t, "the commit to have waited for longer than a lease", func() bool {
		return waitsForStandby(ctx, t, primary, conn.PgConn().PID(), "3s")
	})
	onEach(t, c.Nodes, (*companions.Node).Start)
	if err := <-done; err != nil {
		t.Errorf("a commit that waited for the companions failed: %v", err)
	}
	if b := awaitBulletin(t, c, "the cluster is healthy", companions.Healthy(3)); b.Primary != primary.Name {
		t.Errorf("the primary is %s, want still %s", b.Primary, primary.Name)
	}
}

// The companion of a replica is frozen. The kernel still accepts connections to the companion, and
// a walreceiver would wait for an answer without a time limit. The replica receives its WAL from
// the primary until the companion continues, and then from the companion again.
func TestAReplicaWithAFrozenCompanionFollowsThePrimary(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 3})
	primary, replica := primaryOf(t, c), standbyOf(t, c)
	pgtest.OK(t, replica.FreezeCompanion())
	execOn(t, primary, "CREATE TABLE fresh (id int)")
	on := connectTo(t, replica)
	defer on.Close(context.Background())
	harness.Await(t, "the replica to have the new table", func() bool {
		return harness.PgxValue[bool](t, pgtest.Context(t), on, "SELECT to_regclass('fresh') IS NOT NULL")
	})
	pgtest.OK(t, replica.ThawCompanion())
	awaitBulletin(t, c, "all nodes are healthy", companions.Healthy(3))
	harness.Await(t, "the replica to use its companion again", func() bool {
		return harness.PgxValue[string](t, pgtest.Context(t), on, "SELECT coalesce((SELECT sender_host || ':' || sender_port FROM pg_stat_wal_receiver), '')") == replica.Companion
	})
}
