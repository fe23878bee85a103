package driver_test

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A write is acknowledged, no replica receives it, and the primary crashes. Its session receives
// ErrWriteLost once, before it reads or writes again. Then it continues with the data of the new
// primary.
func TestASessionReceivesErrWriteLostOnce(t *testing.T) {
	tier.Quick(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	db := open(t, c)
	known := harness.ClusterOf(t, db)
	ctx := pgtest.Context(t)
	harness.Exec(t, ctx, db, "CREATE TABLE t (id int)")
	harness.Exec(t, ctx, db, "INSERT INTO t VALUES (1)")
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	awaitRoles(t, known, c.Primary(), 2)
	kept := helios.WithSession(ctx, helios.NewSession())
	harness.Exec(t, kept, db, "INSERT INTO t VALUES (2)")
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	for _, n := range c.Replicas() {
		pgtest.OK(t, c.Configure(ctx, n, map[string]string{"primary_conninfo": ""}))
	}
	pgtest.OK(t, c.Primary().Await(ctx, "SELECT NOT EXISTS (SELECT FROM pg_stat_replication)"))

	reader := helios.WithSession(ctx, helios.NewSession())
	writer := helios.WithSession(ctx, helios.NewSession())
	bystander := helios.WithSession(ctx, helios.NewSession())
	harness.Exec(t, reader, db, "INSERT INTO t VALUES (3)")
	harness.Exec(t, writer, db, "INSERT INTO t VALUES (4)")
	promoted, err := c.Failover(ctx)
	pgtest.OK(t, err)
	harness.Await(t, "the driver to find the new primary", func() bool { return known.Status().Primary == promoted.Addr() })

	if lost := readConcurrently(t, reader, db); lost != 1 {
		t.Errorf("%d of 16 reads of the session that lost its write returned ErrWriteLost, want 1", lost)
	}
	const update = "UPDATE t SET id = 5 WHERE id = 4" // the row with id 4 is lost
	if _, err := db.ExecContext(writer, update); !errors.Is(err, helios.ErrWriteLost) || !helios.SafeToRetry(err) {
		t.Errorf("%s = %v, want ErrWriteLost and SafeToRetry", update, err)
	}
	harness.Exec(t, writer, db, "INSERT INTO t VALUES (5)")
	if lost := readConcurrently(t, writer, db); lost != 0 {
		t.Errorf("%d of 16 reads returned ErrWriteLost after a write had returned it, want none", lost)
	}
	for name, session := range map[string]context.Context{"kept": kept, "bystander": bystander} {
		if lost := readConcurrently(t, session, db); lost != 0 {
			t.Errorf("%s: %d reads returned ErrWriteLost, want none", name, lost)
		}
	}
	for name, session := range map[string]context.Context{"reader": reader, "writer": writer, "kept": kept} {
		harness.Exec(t, session, db, "INSERT INTO t VALUES (6)")
		if n := harness.Value[int](t, session, db, "SELECT count(*) FROM t WHERE id IN (3, 4)"); n != 0 {
			t.Errorf("%s: %d lost rows exist, want none", name, n)
		}
	}
	if n := harness.Value[int](t, writer, db, "SELECT count(*) FROM t WHERE id IN (1, 2, 5)"); n != 3 {
		t.Errorf("%d of the 3 rows that were kept exist, want 3", n)
	}
}

// readConcurrently executes 16 reads at once and returns how many of them returned ErrWriteLost.
func readConcurrently(t *testing.T, ctx context.Context, db *sql.DB) int64 {
	t.Helper()
	var lost atomic.Int64
	var reading sync.WaitGroup
	for range 16 {
		reading.Go(func() {
			var n int
			err := db.QueryRowContext(ctx, "SELECT count(*) FROM t").Scan(&n)
			switch {
			case errors.Is(err, helios.ErrWriteLost):
				lost.Add(1)
			case err != nil:
				t.Errorf("read: %v", err)
			}
		})
	}
	reading.Wait()
	return lost.Load()
}

// The function is volatile only by default. The position after its call has the commit of another program, which is lost.
func TestAProgramThatWritesNothingLosesNoWrite(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1}), pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE t (i int); CREATE FUNCTION one() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 1; END'"))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	db := open(t, c, "consistency=global")
	harness.Await(t, "a read on the replica", func() bool { return harness.Value[bool](t, ctx, db, "SELECT pg_is_in_recovery()") })
	pgtest.OK(t, c.Nodes[1].Exec(ctx, "ALTER SYSTEM SET primary_conninfo = ''"))
	pgtest.OK(t, c.Nodes[1].Exec(ctx, "SELECT pg_reload_conf()"))
	pgtest.OK(t, c.Primary().Await(ctx, "SELECT NOT EXISTS (SELECT FROM pg_stat_replication)"))
	pgtest.OK(t, c.Primary().Exec(ctx, "INSERT INTO t VALUES (1)"))
	for range 3 {
		harness.Value[int](t, ctx, db, "SELECT one()")
	}
	promoted, err := c.Failover(ctx)
	pgtest.OK(t, err)
	awaitRoles(t, harness.ClusterOf(t, db), promoted, 0)
	harness.Value[int](t, ctx, db, "SELECT count(*) FROM t")
}
