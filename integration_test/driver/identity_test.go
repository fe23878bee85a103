package driver_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestHandlesSeeEachOthersWritesUnderAnyName(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1}), pgtest.Context(t)
	skipWithTLS(t, c)
	pgtest.OK(t, c.CreateUser(ctx, fronts.User, ""))
	pgtest.OK(t, c.Primary().Exec(ctx, `CREATE TABLE t AS SELECT 0 AS n; GRANT ALL ON t TO PUBLIC;
		REVOKE EXECUTE ON FUNCTION pg_current_wal_insert_lsn(), pg_last_wal_replay_lsn() FROM PUBLIC`))
	pooler := fronts.PgBouncer{Alias: "jobs"}
	poolers := pooler.Start(t, c.Nodes[0].Addr()) + "," + pooler.Start(t, c.Nodes[1].Addr())
	pooled := func(database string) string {
		return fmt.Sprintf("helios://postgres@%s/%s?sslmode=disable&max_lag=0", poolers, database)
	}

	n := 0
	for _, tt := range []struct{ name, writer, reader string }{
		{"an alias of the database", pooled("jobs"), pooled("postgres")},
		{"a writer without the pooler", c.DSN(), pooled("postgres")},
		{"a reader without the pooler", pooled("jobs"), c.DSN("max_lag=0")},
		{"a writer without WAL functions", c.DSNAs(fronts.User), c.DSN("max_lag=0")},
		{"a reader without WAL functions", c.DSN(), c.DSNAs(fronts.User, "max_lag=0")},
	} {
		t.Run(tt.name, func(t *testing.T) {
			writer, reader := harness.OpenDSN(t, tt.writer), harness.OpenDSN(t, tt.reader)
			pgtest.OK(t, c.Lag(ctx, c.Nodes[1], 0))
			harness.Value[int](t, ctx, writer, "SELECT n FROM t")
			harness.Await(t, "a read on the replica", func() bool {
				return harness.Value[bool](t, ctx, reader, "SELECT pg_is_in_recovery() FROM t")
			})
			pgtest.OK(t, c.Lag(ctx, c.Nodes[1], time.Hour))
			n++
			harness.Exec(t, ctx, writer, "UPDATE t SET n = $1", n)
			if got := harness.Value[int](t, ctx, reader, "SELECT n FROM t"); got != n {
				t.Errorf("the reader got %d, want %d", got, n)
			}
		})
	}
}

// The caches of DNS expire at different times, so old and new answers alternate for a while.
func TestWritesFollowANameToAnotherClusterDespiteALateAnswer(t *testing.T) {
	tier.CI(t)
	old, next, ctx := pgtest.New(t, pgtest.Options{}), pgtest.New(t, pgtest.Options{}), pgtest.Context(t)
	skipWithTLS(t, old)
	pgtest.OK(t, old.Primary().Exec(ctx, "CREATE TABLE t AS SELECT false AS moved"))
	pgtest.OK(t, next.Primary().Exec(ctx, "CREATE TABLE t AS SELECT true AS moved"))
	var moved atomic.Bool
	var answers atomic.Int64
	db, err := helios.Open("helios://postgres@db.example/postgres?sslmode=disable&probe_interval=100ms",
		helios.WithLookupFunc(func(context.Context, string) ([]string, error) {
			if !moved.Load() || answers.Add(1) == 2 {
				return []string{old.Primary().Addr()}, nil
			}
			return []string{next.Primary().Addr()}, nil
		}))
	pgtest.OK(t, err)
	defer db.Close()
	const write = "UPDATE t SET moved = moved RETURNING moved"
	harness.Value[bool](t, ctx, db, write)
	moved.Store(true)
	harness.Await(t, "a write to the new cluster", func() bool {
		var arrived bool
		return db.QueryRowContext(ctx, write).Scan(&arrived) == nil && arrived
	})
}

func TestReplicasAloneAnswerViewsThatTheCatalogCannotJudge(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1}), pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, `
		CREATE FUNCTION dynamic() RETURNS int STABLE LANGUAGE plpgsql AS $$ DECLARE n int; BEGIN EXECUTE 'SELECT ' || 7 INTO n; RETURN n; END $$;
		CREATE VIEW seven AS SELECT dynamic()`))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	db := harness.OpenDSN(t, c.DSNOf(c.Replicas()))
	for range 3 {
		if got := harness.Value[int](t, ctx, db, "SELECT * FROM seven"); got != 7 {
			t.Errorf("the view has %d, want 7", got)
		}
	}
}
