package driver_test

import (
	"context"
	"database/sql"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// withStoppedReplay returns a handle for which the replica is up to date, and then stops the replay there.
func withStoppedReplay(t *testing.T, c *pgtest.Cluster, params ...string) *sql.DB {
	t.Helper()
	ctx, replica := pgtest.Context(t), c.Replicas()[0]
	pgtest.OK(t, replica.Exec(ctx, "SELECT pg_wal_replay_resume()"))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	db := open(t, c, params...)
	harness.Await(t, "a read on the replica", func() bool {
		pgtest.OK(t, c.Primary().Exec(ctx, "SELECT pg_logical_emit_message(true, '', '')")) // flushes the WAL that a new handle may need
		route, err := harness.ClusterOf(t, db).Explain(ctx, "SELECT count(*) FROM t WHERE id = $1")
		harness.Value[int](t, ctx, db, "SELECT count(*) FROM t WHERE id = $1", 0)
		return err == nil && route.Role == "replica" && !route.Check
	})
	pgtest.OK(t, replica.Exec(ctx, "SELECT pg_wal_replay_pause()"))
	return db
}

// A program knows of its write as soon as it has the first result. It need not close the results before it reads.
func TestAWriteWithOpenResultsIsSeenByReads(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, `CREATE TABLE t (id int);
		CREATE PROCEDURE add(INOUT n int) LANGUAGE sql AS 'INSERT INTO t VALUES (n) RETURNING id'`))
	query := func(text string) func(context.Context, *heliospgx.Pool, int) func() {
		return func(ctx context.Context, p *heliospgx.Pool, id int) func() {
			rows, err := p.DB().QueryContext(ctx, fmt.Sprintf(text, id))
			pgtest.OK(t, err)
			if !rows.Next() {
				t.Fatalf("%s: no row: %v", text, rows.Err())
			}
			return func() { pgtest.OK(t, rows.Close()) }
		}
	}
	id := 0
	for name, write := range map[string]func(context.Context, *heliospgx.Pool, int) (end func()){
		"RETURNING":          query("INSERT INTO t VALUES (%d) RETURNING id"),
		"a large result":     query("INSERT INTO t VALUES (%d) RETURNING repeat('x', 100000)"),
		"CALL":               query("CALL add(%d)"),
		"several statements": query("SELECT 1; INSERT INTO t VALUES (%d)"),
		"a batch": func(ctx context.Context, p *heliospgx.Pool, id int) func() {
			var b pgx.Batch
			b.Queue("SELECT 1")
			b.Queue("INSERT INTO t VALUES ($1)", id)
			results := p.SendBatch(ctx, &b)
			_, err := results.Exec()
			pgtest.OK(t, err)
			return func() { pgtest.OK(t, results.Close()) }
		},
	} {
		for _, ctx := range []context.Context{ctx, helios.WithSession(ctx, helios.NewSession())} {
			db := withStoppedReplay(t, c)
			pool, err := heliospgx.FromDB(db)
			pgtest.OK(t, err)
			id++
			end := write(ctx, pool, id)
			pgtest.OK(t, c.Primary().Await(ctx, "SELECT count(*) = 1 FROM t WHERE id = $1", id)) // a large result comes before its commit
			if n := harness.Value[int](t, ctx, db, "SELECT count(*) FROM t WHERE id = $1", id); n != 1 {
				t.Errorf("%s: a read finds %d rows while the results are open, want 1", name, n)
			}
			end()
			pgtest.OK(t, db.Close())
		}
	}
}

// With synchronous_commit = off, a commit is visible before the flush position has reached it.
func TestAnUnflushedCommitIsSeenThroughOtherHandles(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Settings: map[string]string{"wal_writer_delay": "10s"}})
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE t (id int)"))
	const count = "SELECT count(*) FROM t WHERE id = $1"
	for id := range 3 {
		pgtest.OK(t, c.WaitCaughtUp(ctx))
		pgtest.OK(t, c.Primary().Exec(ctx, fmt.Sprintf("SET LOCAL synchronous_commit = off; INSERT INTO t VALUES (%d)", id)))
		db := open(t, c)
		for range 5 {
			if n := harness.Value[int](t, ctx, db, count, id); n != 1 {
				t.Fatalf("a new handle finds %d rows, want 1", n)
			}
		}
		pgtest.OK(t, db.Close())
		pgtest.OK(t, c.Primary().Exec(ctx, "INSERT INTO t VALUES (-1)")) // flushes
	}
	for i, mode := range []string{"lazy", "eager"} {
		reader, writer := withStoppedReplay(t, c), open(t, c, "synchronous_commit=off", "lsn="+mode)
		pgtest.OK(t, c.Replicas()[0].Exec(ctx, "SELECT pg_wal_replay_resume()"))
		for id := 100 * (i + 1); id%100 < 20; id++ {
			harness.Exec(t, ctx, writer, "UPDATE t SET id = 0 WHERE false")
			harness.Exec(t, ctx, writer, "INSERT INTO t VALUES ($1)", id)
			for range 3 {
				if n := harness.Value[int](t, ctx, reader, count, id); n != 1 {
					t.Fatalf("lsn=%s: another handle finds %d rows, want 1", mode, n)
				}
			}
		}
		pgtest.OK(t, c.Primary().Exec(ctx, "INSERT INTO t VALUES (-1)"))
	}
}

// Nothing in the text of these writes shows that their commits do not wait for the flush.
func TestACommitThatATriggerLeavesUnflushedIsSeen(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Settings: map[string]string{"wal_writer_delay": "10s"}})
	ctx := pgtest.Context(t)
	for table, tt := range map[string]struct{ when, code string }{
		"by_set":        {"IMMEDIATE", "SET LOCAL synchronous_commit = off"},
		"by_set_config": {"IMMEDIATE", "PERFORM set_config('synchronous_commit', 'off', true)"},
		"by_execute":    {"IMMEDIATE", "EXECUTE 'SET LOCAL synchronous_commit = off'"},
		"at_commit":     {"DEFERRED", "SET LOCAL synchronous_commit = off"},
	} {
		pgtest.OK(t, c.Primary().Exec(ctx, fmt.Sprintf(`CREATE TABLE %[1]s (id int);
			CREATE FUNCTION %[1]s() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN %[2]s; RETURN NULL; END$$;
			CREATE CONSTRAINT TRIGGER relax AFTER INSERT ON %[1]s INITIALLY %[3]s FOR EACH ROW EXECUTE FUNCTION %[1]s()`, table, tt.code, tt.when)))
		pgtest.OK(t, c.WaitCaughtUp(ctx))
		db, insert, rows := open(t, c), "INSERT INTO "+table+" VALUES (1)", 0
		for way, write := range map[string]func(context.Context){
			"a statement":    func(ctx context.Context) { harness.Exec(t, ctx, db, insert) },
			"two statements": func(ctx context.Context) { harness.Exec(t, ctx, db, "SELECT 1; "+insert) },
			"with DDL": func(ctx context.Context) {
				harness.Exec(t, ctx, db, "ALTER TABLE "+table+" ALTER id DROP DEFAULT; "+insert)
			},
			"a transaction": func(ctx context.Context) {
				pgtest.OK(t, helios.InTx(ctx, db, nil, func(ctx context.Context, tx *sql.Tx) error { harness.Exec(t, ctx, tx, insert); return nil }))
			},
		} {
			for _, ctx := range []context.Context{ctx, helios.WithSession(ctx, helios.NewSession())} {
				write(ctx)
				write(ctx) // without a session, this one need not ask for its position
				rows += 2
				for range 3 {
					if n := harness.Value[int](t, ctx, db, "SELECT count(*) FROM "+table); n != rows {
						t.Errorf("%s, %s: a read finds %d rows, want %d", table, way, n, rows)
						break
					}
				}
				pgtest.OK(t, c.Primary().Exec(ctx, "SELECT pg_logical_emit_message(true, '', '')")) // flushes
				pgtest.OK(t, c.WaitCaughtUp(ctx))
			}
		}
		pgtest.OK(t, db.Close())
	}
}
