package driver_test

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// With track_activities off, PostgreSQL 13 does not show that a commit waits for a standby. The driver must
// still keep such a commit hidden. Here only writes to the table t wait, and the replica tells when they do.
func TestAnUntrackedCommitStaysHidden(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Proxied: true, Settings: map[string]string{"track_activities": "off", "synchronous_commit": "local"}})
	ctx, primary, replica := pgtest.Context(t), c.Primary(), c.Replicas()[0]
	pgtest.OK(t, primary.Exec(ctx, `CREATE TABLE t (n int);
		CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN SET LOCAL synchronous_commit = on; RETURN NULL; END';
		CREATE TRIGGER wait AFTER INSERT ON t EXECUTE FUNCTION wait()`))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	pgtest.OK(t, c.Configure(ctx, primary, map[string]string{"synchronous_standby_names": "absent"}))
	harness.CommitsWait(t, primary)
	db := open(t, c, "failover_wait=2s", "probe_timeout=1m")
	pgtest.OK(t, db.PingContext(ctx))
	awaitRoles(t, harness.ClusterOf(t, db), primary, 1)

	// interrupt calls end when the commit of the row n waits, and then expects the row to stay hidden.
	interrupt := func(n int, commit func() error, end func()) {
		t.Helper()
		done := make(chan error, 1)
		go func() { done <- commit() }()
		pgtest.OK(t, replica.Await(ctx, "SELECT EXISTS (SELECT FROM t WHERE n = $1)", n))
		end()
		if err := <-done; !errors.Is(err, helios.ErrOutcomeUnknown) {
			t.Errorf("write %d = %v, want %v", n, err, helios.ErrOutcomeUnknown)
		}
		ended := time.Now()
		harness.Await(t, "the driver to have had the time for a cancel request", func() bool {
			shown, err := pgtest.Value[bool](ctx, primary, "SELECT EXISTS (SELECT FROM t WHERE n = $1)", n)
			if shown || err != nil {
				t.Errorf("the primary shows write %d = %v, %v; want it hidden", n, shown, err)
			}
			return shown || err != nil || time.Since(ended) > time.Second/2
		})
	}
	limited, cancel := context.WithCancel(ctx)
	defer cancel()
	interrupt(1, func() error { _, err := db.ExecContext(limited, "INSERT INTO t VALUES (1)"); return err }, cancel)
	tx := beginTx(t, ctx, open(t, c, "failover_wait=2s"), nil) // db would try to resolve the outcome for probe_timeout
	defer tx.Rollback()
	harness.Exec(t, ctx, tx, "INSERT INTO t VALUES (2)")
	interrupt(2, tx.Commit, primary.Proxy.Reset)

	// A session has seen a hidden commit on the replica, which then stops.
	written := make(chan error, 1)
	go func() { written <- primary.Exec(ctx, "INSERT INTO t VALUES (3)") }()
	id := 0
	harness.Await(t, "a read on the replica", func() bool {
		id++
		session := helios.WithSessionID(ctx, strconv.Itoa(id))
		return harness.Value[bool](t, helios.Replica(session), db, "SELECT EXISTS (SELECT FROM t WHERE n = 3 AND pg_is_in_recovery())")
	})
	pgtest.OK(t, c.Stop(ctx, replica, pgctl.Fast))
	if _, err := db.ExecContext(helios.WithSessionID(ctx, strconv.Itoa(id)), "SELECT count(*) FROM t"); !errors.Is(err, helios.ErrNoPrimary) {
		t.Errorf("while the commit is hidden, a read = %v, want %v", err, helios.ErrNoPrimary)
	}
	pgtest.OK(t, c.Configure(ctx, primary, map[string]string{"synchronous_standby_names": ""}))
	pgtest.OK(t, <-written)
}
