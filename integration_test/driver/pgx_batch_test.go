package driver_test

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// batchOf returns a batch of statements without arguments.
func batchOf(texts ...string) *pgx.Batch {
	b := new(pgx.Batch)
	for _, sql := range texts {
		b.Queue(sql)
	}
	return b
}

func TestPgxBatchesSeeWhatTheirEarlierStatementsHaveDone(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE t (x int); CREATE SCHEMA s; CREATE TABLE s.t (x text)"))
	for _, mode := range []string{"exec", "simple_protocol", "describe_exec", "cache_describe", "cache_statement"} {
		pool, err := heliospgx.FromDB(open(t, c, "default_query_exec_mode="+mode, "pool_max_conns=1", "max_dials=1"))
		pgtest.OK(t, err)
		for columns, want := range map[string]string{"7": "[[7]]", "'a', 8": "[[a 8]]"} { // the same FETCH has other columns the second time
			tx, err := pool.Begin(ctx)
			pgtest.OK(t, err)
			results := tx.SendBatch(ctx, batchOf("DECLARE d CURSOR FOR SELECT "+columns, "FETCH ALL FROM d"))
			_, err = results.Exec()
			pgtest.OK(t, err)
			rows, _ := results.Query()
			got, err := pgx.CollectRows(rows, func(r pgx.CollectableRow) ([]any, error) { return r.Values() })
			if err != nil || fmt.Sprint(got) != want {
				t.Errorf("%s: FETCH = %v, %v, want %s", mode, got, err, want)
			}
			pgtest.OK(t, results.Close())
			pgtest.OK(t, tx.Commit(ctx))
		}
		if mode != "exec" && mode != "simple_protocol" {
			continue
		}
		b := batchOf("CREATE TABLE b (LIKE t)", "INSERT INTO b SELECT * FROM t", "DROP TABLE b", "SET LOCAL search_path = s")
		var stored string
		b.Queue("INSERT INTO t VALUES ($1) RETURNING x", "007").QueryRow(func(r pgx.Row) error { return r.Scan(&stored) })
		if err := pool.SendBatch(ctx, b).Close(); err != nil || stored != "007" {
			t.Errorf("%s: the batch has stored %q, with the error %v, want 007", mode, stored, err)
		}
	}
}

func TestPgxBatchesRunOnThePrimaryIfAReplicaRefusesALaterStatement(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, `CREATE TABLE t (id int); INSERT INTO t VALUES (1), (2); CREATE UNLOGGED TABLE cache (id int);
		CREATE FUNCTION cached(n int) RETURNS int STABLE LANGUAGE plpgsql AS
		$$ BEGIN IF n > 1 THEN EXECUTE 'SELECT FROM cache'; END IF; RETURN n; END $$`))
	db := withStoppedReplay(t, c, "read_functions=cached")
	pool, err := heliospgx.FromDB(db)
	pgtest.OK(t, err)
	for range 10 {
		for _, second := range []string{"SELECT id FROM cache", "SELECT cached(2)"} {
			pgtest.OK(t, pool.SendBatch(ctx, batchOf("SELECT id FROM t", second)).Close())
			harness.Exec(t, ctx, db, "SELECT id FROM t; "+second)
		}
		harness.Exec(t, ctx, db, "SELECT cached(id) FROM t")
	}
}
