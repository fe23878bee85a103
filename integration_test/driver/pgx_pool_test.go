package driver_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// openPgx opens the cluster with the interface of pgx, and closes the pool at the end of the test.
func openPgx(t testing.TB, c *pgtest.Cluster, params ...string) *heliospgx.Pool {
	t.Helper()
	p, err := heliospgx.Open(c.DSN(params...))
	pgtest.OK(t, err)
	t.Cleanup(p.Close)
	return p
}

// A pgxLike is a heliospgx.Pool or a pgxpool.Pool.
type pgxLike interface {
	Exec(ctx context.Context, sql string, arguments ...any) (pgconn.CommandTag, error)
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
	SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults
	CopyFrom(ctx context.Context, tableName pgx.Identifier, columnNames []string, rowSrc pgx.CopyFromSource) (int64, error)
	Begin(ctx context.Context) (pgx.Tx, error)
	BeginTx(ctx context.Context, txOptions pgx.TxOptions) (pgx.Tx, error)
	Ping(ctx context.Context) error
}

// failure describes an error by its kind. The texts of both pools differ.
func failure(err error) string {
	pg, answered := errors.AsType[*pgconn.PgError](err)
	scan, scanned := errors.AsType[pgx.ScanArgError](err)
	switch {
	case err == nil:
		return "ok"
	case answered:
		return pg.Code + " " + pg.Message
	case scanned:
		return fmt.Sprintf("scan of column %d", scan.ColumnIndex)
	}
	for _, known := range []error{pgx.ErrNoRows, pgx.ErrTooManyRows, pgx.ErrTxClosed, pgx.ErrTxCommitRollback, context.Canceled, context.DeadlineExceeded} {
		if errors.Is(err, known) {
			return known.Error()
		}
	}
	return "an error of the client"
}

// pgxCalls are calls with the same result on both pools. They return a description of the result.
var pgxCalls = map[string]func(ctx context.Context, p pgxLike) string{
	"tag of an INSERT": func(ctx context.Context, p pgxLike) string {
		tag, err := p.Exec(ctx, "INSERT INTO t SELECT i, 'new' FROM generate_series(100, 102) i")
		return tag.String() + " " + failure(err)
	},
	"tag of DDL": func(ctx context.Context, p pgxLike) string {
		tag, err := p.Exec(ctx, "CREATE TABLE IF NOT EXISTS other (i int)")
		return tag.String() + " " + failure(err)
	},
	"tag of several statements": func(ctx context.Context, p pgxLike) string {
		tag, err := p.Exec(ctx, "UPDATE t SET name = name WHERE id = 1; DELETE FROM t WHERE id < 0")
		return tag.String() + " " + failure(err)
	},
	"empty statement": func(ctx context.Context, p pgxLike) string {
		tag, err := p.Exec(ctx, "")
		return tag.String() + " " + failure(err)
	},
	"rows of a SELECT": func(ctx context.Context, p pgxLike) string {
		rows, err := p.Query(ctx, "SELECT id, name FROM t WHERE id <= $1 ORDER BY id", 3)
		if err != nil {
			return failure(err)
		}
		type row struct {
			ID   int
			Name *string
		}
		all, err := pgx.CollectRows(rows, pgx.RowToStructByName[row])
		text := fmt.Sprint(len(all), " ", rows.CommandTag(), " ", failure(err), " ", rows.Next(), failure(rows.Err()))
		for _, r := range all {
			text += fmt.Sprint(" ", r.ID, r.Name != nil)
		}
		return text
	},
	"rows of INSERT RETURNING": func(ctx context.Context, p pgxLike) string {
		rows, _ := p.Query(ctx, "INSERT INTO t VALUES (200, 'r') RETURNING id")
		id, err := pgx.CollectExactlyOneRow(rows, pgx.RowTo[int])
		return fmt.Sprint(id, rows.CommandTag(), failure(err))
	},
	"Query of a statement without rows": func(ctx context.Context, p pgxLike) string {
		rows, err := p.Query(ctx, "UPDATE t SET name = 'x' WHERE id = 2")
		n := len(rows.FieldDescriptions())
		rows.Close()
		return fmt.Sprint(n, rows.CommandTag(), failure(err), failure(rows.Err()))
	},
	"rows closed early": func(ctx context.Context, p pgxLike) string {
		rows, _ := p.Query(ctx, "SELECT generate_series(1, 100000)")
		next := rows.Next()
		rows.Close()
		rows.Close()
		return fmt.Sprint(next, rows.Next(), failure(rows.Err()), rows.CommandTag())
	},
	"error after some rows": func(ctx context.Context, p pgxLike) string {
		rows, _ := p.Query(ctx, "SELECT 10 / (5 - i) FROM generate_series(1, 9) i")
		n := 0
		for rows.Next() {
			n++
		}
		return fmt.Sprint(n, failure(rows.Err()))
	},
	"ForEachRow": func(ctx context.Context, p pgxLike) string {
		rows, _ := p.Query(ctx, "SELECT i, i::text FROM generate_series(1, 3) i")
		var i, sum int
		var s string
		tag, err := pgx.ForEachRow(rows, []any{&i, &s}, func() error {
			sum += i + len(s)
			return nil
		})
		return fmt.Sprint(sum, tag, failure(err))
	},
	"QueryRow without rows": func(ctx context.Context, p pgxLike) string {
		var id int
		return failure(p.QueryRow(ctx, "SELECT id FROM t WHERE id = -1").Scan(&id))
	},
	"QueryRow with several rows": func(ctx context.Context, p pgxLike) string {
		var id int
		err := p.QueryRow(ctx, "SELECT generate_series(7, 9)").Scan(&id)
		return fmt.Sprint(id, failure(err))
	},
	"too few destinations": func(ctx context.Context, p pgxLike) string {
		var id int
		return failure(p.QueryRow(ctx, "SELECT 1, 2").Scan(&id))
	},
	"NULL into an int": func(ctx context.Context, p pgxLike) string {
		var id int
		return failure(p.QueryRow(ctx, "SELECT 1, NULL::int").Scan(&id, &id))
	},
	"too many arguments": func(ctx context.Context, p pgxLike) string {
		_, err := p.Exec(ctx, "SELECT $1::int", 1, 2)
		rows, queryErr := p.Query(ctx, "SELECT $1::int", 1, 2)
		rows.Close()
		return failure(err) + failure(queryErr) + failure(rows.Err())
	},
	"an argument of the wrong type": func(ctx context.Context, p pgxLike) string {
		_, err := p.Exec(ctx, "SELECT $1::int", "many")
		return failure(err)
	},
	"syntax error": func(ctx context.Context, p pgxLike) string {
		_, err := p.Exec(ctx, "SELEC 1")
		var i int
		return failure(err) + failure(p.QueryRow(ctx, "SELEC 1").Scan(&i))
	},
	"unique violation": func(ctx context.Context, p pgxLike) string {
		_, err := p.Exec(ctx, "INSERT INTO t VALUES (1, 'again')")
		return failure(err)
	},
	"ended context": func(ctx context.Context, p pgxLike) string {
		ctx, cancel := context.WithCancel(ctx)
		cancel()
		_, err := p.Exec(ctx, "SELECT 1")
		rows, queryErr := p.Query(ctx, "SELECT 1")
		rows.Close()
		_, beginErr := p.Begin(ctx)
		return failure(err) + failure(queryErr) + failure(beginErr) + failure(p.Ping(ctx)) + failure(p.SendBatch(ctx, &pgx.Batch{}).Close())
	},
	"deadline during a statement": func(ctx context.Context, p pgxLike) string {
		ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		defer cancel()
		_, err := p.Exec(ctx, "SELECT pg_sleep(60)")
		return failure(err)
	},
	"named arguments": func(ctx context.Context, p pgxLike) string {
		var s string
		err := p.QueryRow(ctx, "SELECT @a::text || @b::text", pgx.NamedArgs{"a": "x", "b": "y"}).Scan(&s)
		return s + failure(err)
	},
	"result formats": func(ctx context.Context, p pgxLike) string {
		text := ""
		for _, formats := range []any{pgx.QueryResultFormats{1}, pgx.QueryResultFormats{0, 1}, pgx.QueryResultFormatsByOID{pgtype.Int4OID: 1}, pgx.QueryExecModeExec, pgx.QueryExecModeDescribeExec} {
			rows, err := p.Query(ctx, "SELECT 1::int4, 'a'::text", formats)
			if err != nil {
				return failure(err)
			}
			for rows.Next() {
				text += fmt.Sprintf("%q %d %d;", rows.RawValues(), rows.FieldDescriptions()[0].Format, rows.FieldDescriptions()[1].Format)
			}
		}
		return text
	},
	"Values of every kind of type": func(ctx context.Context, p pgxLike) string {
		rows, err := p.Query(ctx, `SELECT true, 1::int2, 2::int4, 3::int8, 1.5::float4, 2.5::float8, 12.34::numeric, 'a'::text, 'b'::varchar, '\x01'::bytea,
			'2026-12-23'::date, '2026-12-23 10:00'::timestamp, '2026-12-23 10:00+00'::timestamptz, '1 day'::interval, '{"a": 1}'::jsonb, '[1]'::json,
			'f47ac10b-58cc-4372-a567-0e02b2c3d479'::uuid, '{1,2}'::int[], '{a,NULL}'::text[], '10.0.0.1'::inet, '[1,5)'::int4range, '(1,2)'::point, NULL::text, 'ok'::mood, ROW(1, 'a'), '0/1'::pg_lsn`)
		if err != nil {
			return failure(err)
		}
		defer rows.Close()
		rows.Next()
		values, err := rows.Values()
		text := failure(err)
		for i, v := range values {
			text += fmt.Sprintf("\n%d %T %v %d", i, v, v, rows.FieldDescriptions()[i].Format)
		}
		return text
	},
	"committed transaction": func(ctx context.Context, p pgxLike) string {
		err := pgx.BeginFunc(ctx, p, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "INSERT INTO t VALUES (300, 'tx')")
			return err
		})
		var n int
		scanErr := p.QueryRow(ctx, "SELECT count(*) FROM t WHERE id = 300").Scan(&n)
		return fmt.Sprint(n, failure(err), failure(scanErr))
	},
	"savepoints": func(ctx context.Context, p pgxLike) string {
		var steps []string
		note := func(err error) { steps = append(steps, failure(err)) }
		tx, err := p.Begin(ctx)
		note(err)
		_, err = tx.Exec(ctx, "INSERT INTO t VALUES (400, 'kept')")
		note(err)
		inner, err := tx.Begin(ctx)
		note(err)
		_, err = inner.Exec(ctx, "INSERT INTO t VALUES (1, 'violates')")
		note(err)
		note(inner.Rollback(ctx))
		note(inner.Rollback(ctx))
		_, err = inner.Exec(ctx, "SELECT 1")
		note(err)
		second, err := tx.Begin(ctx)
		note(err)
		_, err = second.Exec(ctx, "INSERT INTO t VALUES (401, 'kept')")
		note(err)
		note(second.Commit(ctx))
		note(tx.Commit(ctx))
		note(tx.Commit(ctx))
		note(tx.Rollback(ctx))
		_, err = second.Exec(ctx, "SELECT 1")
		note(err)
		var n int
		note(p.QueryRow(ctx, "SELECT count(*) FROM t WHERE id IN (400, 401)").Scan(&n))
		return fmt.Sprint(n, steps)
	},
	"commit of a failed transaction": func(ctx context.Context, p pgxLike) string {
		tx, err := p.Begin(ctx)
		if err != nil {
			return failure(err)
		}
		_, err = tx.Exec(ctx, "SELECT 1 / 0")
		_, next := tx.Exec(ctx, "SELECT 1")
		return failure(err) + failure(next) + failure(tx.Commit(ctx))
	},
	"options of a transaction": func(ctx context.Context, p pgxLike) string {
		text := ""
		for _, o := range []pgx.TxOptions{
			{IsoLevel: pgx.Serializable, AccessMode: pgx.ReadOnly, DeferrableMode: pgx.Deferrable},
			{IsoLevel: pgx.RepeatableRead},
			{AccessMode: pgx.ReadWrite},
		} {
			text += failure(pgx.BeginTxFunc(ctx, p, o, func(tx pgx.Tx) error {
				var level, readOnly, deferrable string
				err := tx.QueryRow(ctx, "SELECT current_setting('transaction_isolation'), current_setting('transaction_read_only'), current_setting('transaction_deferrable')").
					Scan(&level, &readOnly, &deferrable)
				text += level + readOnly + deferrable
				return err
			}))
		}
		return text
	},
	"prepared statement and large object of a transaction": func(ctx context.Context, p pgxLike) string {
		var got []byte
		err := pgx.BeginFunc(ctx, p, func(tx pgx.Tx) error {
			described, err := tx.Prepare(ctx, "twice", "SELECT 2 * $1::int4 AS two")
			if err != nil {
				return err
			}
			var two int
			if err := tx.QueryRow(ctx, "twice", 21).Scan(&two); err != nil || two != 42 || described.Fields[0].Name != "two" {
				return fmt.Errorf("got %d of %+v: %w", two, described, err)
			}
			objects := tx.LargeObjects()
			id, err := objects.Create(ctx, 0)
			if err != nil {
				return err
			}
			object, err := objects.Open(ctx, id, pgx.LargeObjectModeRead|pgx.LargeObjectModeWrite)
			if err != nil {
				return err
			}
			if _, err = object.Write([]byte("content")); err != nil {
				return err
			}
			if _, err = object.Seek(0, io.SeekStart); err != nil {
				return err
			}
			got, err = io.ReadAll(object)
			return err
		})
		return string(got) + failure(err)
	},
	"CopyFrom": func(ctx context.Context, p pgxLike) string {
		n, err := p.CopyFrom(ctx, pgx.Identifier{"t"}, []string{"id", "name"}, pgx.CopyFromRows([][]any{{500, "a"}, {501, nil}}))
		again, violation := p.CopyFrom(ctx, pgx.Identifier{"t"}, []string{"id", "name"}, pgx.CopyFromRows([][]any{{500, "a"}}))
		var seen int
		scanErr := p.QueryRow(ctx, "SELECT count(*) FROM t WHERE id IN (500, 501)").Scan(&seen)
		return fmt.Sprint(n, failure(err), again, failure(violation), seen, failure(scanErr))
	},
	"CopyFrom in a transaction": func(ctx context.Context, p pgxLike) string {
		err := pgx.BeginFunc(ctx, p, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, "SELECT 1"); err != nil {
				return err
			}
			_, err := tx.CopyFrom(ctx, pgx.Identifier{"t"}, []string{"id"}, pgx.CopyFromRows([][]any{{600}}))
			return err
		})
		var seen int
		scanErr := p.QueryRow(ctx, "SELECT count(*) FROM t WHERE id = 600").Scan(&seen)
		return fmt.Sprint(failure(err), seen, failure(scanErr))
	},
	"batch": func(ctx context.Context, p pgxLike) string {
		b := &pgx.Batch{}
		b.Queue("INSERT INTO t VALUES ($1, $2)", 700, "batch")
		b.Queue("SELECT name FROM t WHERE id = $1", 700)
		b.Queue("SELECT id FROM t WHERE id = @id", pgx.NamedArgs{"id": 700})
		b.Queue("DELETE FROM t WHERE id = $1", 700)
		r := p.SendBatch(ctx, b)
		inserted, err := r.Exec()
		var name string
		var id int
		scanErr := r.QueryRow().Scan(&name)
		rows, queryErr := r.Query()
		for rows.Next() {
			rows.Scan(&id)
		}
		deleted, deleteErr := r.Exec()
		_, more := r.Exec()
		text := fmt.Sprint(inserted, name, id, deleted, failure(err), failure(scanErr), failure(queryErr), failure(deleteErr), failure(more), failure(r.Close()), failure(r.Close()))
		_, closed := r.Exec()
		return text + failure(closed)
	},
	"batch with functions": func(ctx context.Context, p pgxLike) string {
		b, text := &pgx.Batch{}, ""
		b.Queue("SELECT 1").QueryRow(func(row pgx.Row) error {
			var i int
			defer func() { text += fmt.Sprint(i) }()
			return row.Scan(&i)
		})
		b.Queue("UPDATE t SET name = 'b' WHERE id = 3").Exec(func(tag pgconn.CommandTag) error {
			text += tag.String()
			return nil
		})
		b.Queue("SELECT generate_series(1, 3)").Query(func(rows pgx.Rows) error {
			all, err := pgx.CollectRows(rows, pgx.RowTo[int])
			text += fmt.Sprint(all)
			return err
		})
		b.Queue("SELECT 5").QueryRow(func(pgx.Row) error { return context.Canceled })
		b.Queue("SELECT 6").QueryRow(func(pgx.Row) error {
			text += "not reached"
			return nil
		})
		return failure(p.SendBatch(ctx, b).Close()) + text
	},
	"batch with an error in the middle": func(ctx context.Context, p pgxLike) string {
		b := &pgx.Batch{}
		b.Queue("INSERT INTO t VALUES (800, 'gone')")
		b.Queue("INSERT INTO t VALUES (1, 'violates')")
		b.Queue("SELECT 1")
		r := p.SendBatch(ctx, b)
		_, first := r.Exec()
		_, second := r.Exec()
		_, third := r.Exec()
		text := failure(first) + failure(second) + failure(third) + failure(r.Close())
		var n int
		err := p.QueryRow(ctx, "SELECT count(*) FROM t WHERE id = 800").Scan(&n)
		return fmt.Sprint(text, n, failure(err))
	},
	"batch with a syntax error": func(ctx context.Context, p pgxLike) string {
		b := &pgx.Batch{}
		b.Queue("SELECT 1")
		b.Queue("SELEC 2")
		r := p.SendBatch(ctx, b)
		_, err := r.Exec()
		return failure(err) + failure(r.Close())
	},
	"batch with its own transaction": func(ctx context.Context, p pgxLike) string {
		b := &pgx.Batch{}
		for _, sql := range []string{"BEGIN", "INSERT INTO t VALUES (900, 'x')", "COMMIT", "INSERT INTO t VALUES (1, 'violates')"} {
			b.Queue(sql)
		}
		closed := p.SendBatch(ctx, b).Close()
		var n int
		err := p.QueryRow(ctx, "SELECT count(*) FROM t WHERE id = 900").Scan(&n)
		return fmt.Sprint(failure(closed), n, failure(err))
	},
	"large batch with large results": func(ctx context.Context, p pgxLike) string {
		b, total := &pgx.Batch{}, 0
		for range 2000 {
			b.Queue("SELECT $1::text || repeat('x', 5000)", strings.Repeat("y", 5000)).QueryRow(func(row pgx.Row) error {
				var s string
				err := row.Scan(&s)
				total += len(s)
				return err
			})
		}
		return fmt.Sprint(failure(p.SendBatch(ctx, b).Close()), total)
	},
	"deadline while a large batch is being sent": func(ctx context.Context, p pgxLike) string {
		short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		b := &pgx.Batch{}
		b.Queue("SELECT pg_sleep(60)")
		for range 2000 {
			b.Queue("SELECT $1::text", strings.Repeat("y", 10_000))
		}
		closed := p.SendBatch(short, b).Close()
		_, err := p.Exec(ctx, "SELECT 1")
		return failure(closed) + failure(err)
	},
	"many different statements in a batch": func(ctx context.Context, p pgxLike) string {
		text := ""
		for range 2 {
			b, total := &pgx.Batch{}, 0
			for i := range 1500 {
				b.Queue(fmt.Sprintf("SELECT %d AS %s", i, strings.Repeat("c", 50))).QueryRow(func(row pgx.Row) error {
					var n int
					err := row.Scan(&n)
					total += n
					return err
				})
			}
			text += fmt.Sprint(failure(p.SendBatch(ctx, b).Close()), total)
		}
		return text
	},
	"empty batch": func(ctx context.Context, p pgxLike) string {
		r := p.SendBatch(ctx, &pgx.Batch{})
		_, err := r.Exec()
		return failure(err) + failure(r.Close())
	},
}

// A heliospgx.Pool returns the same as a pgxpool.Pool: values, command tags and kinds of errors.
func TestPgxCallsBehaveAsWithPgxpool(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	ctx := pgtest.Context(t)
	ours := openPgx(t, c)
	theirs, err := pgxpool.New(ctx, c.Primary().DSN())
	pgtest.OK(t, err)
	t.Cleanup(theirs.Close)
	harness.PgxExec(t, ctx, ours, "CREATE TYPE mood AS ENUM ('ok')")
	reset := func() {
		harness.PgxExec(t, ctx, ours, "DROP TABLE IF EXISTS t, other; CREATE TABLE t (id int PRIMARY KEY, name text); INSERT INTO t VALUES (1, 'a'), (2, NULL), (3, 'c')")
	}
	for name, call := range pgxCalls {
		t.Run(name, func(t *testing.T) {
			reset()
			want := call(ctx, theirs)
			reset()
			if got := call(ctx, ours); !reflect.DeepEqual(got, want) {
				t.Errorf("heliospgx returns\n%s\npgxpool returns\n%s", got, want)
			}
		})
	}
}

// Reads see the writes before them, although a replica replays late. This holds for every way to write.
func TestPgxReadsSeeEarlierWrites(t *testing.T) {
	tier.Quick(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	p := openPgx(t, c)
	primary, err := p.PrimaryPool(ctx, nil)
	pgtest.OK(t, err)
	t.Cleanup(primary.Close)
	harness.PgxExec(t, ctx, p, "CREATE TABLE t (i int)")
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	pgtest.OK(t, c.Lag(ctx, c.Replicas()[0], pairDelay))

	insert := func(p pgxLike) error {
		_, err := p.Exec(ctx, "INSERT INTO t VALUES (1)")
		return err
	}
	copyRow := func(p pgxLike) error {
		_, err := p.CopyFrom(ctx, pgx.Identifier{"t"}, []string{"i"}, pgx.CopyFromRows([][]any{{1}}))
		return err
	}
	sendBatch := func(p pgxLike) error {
		b := &pgx.Batch{}
		b.Queue("INSERT INTO t VALUES (1)")
		b.Queue("SELECT 1")
		return p.SendBatch(ctx, b).Close()
	}
	transact := func(p pgxLike) error {
		return pgx.BeginFunc(ctx, p, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "INSERT INTO t VALUES (1)")
			return err
		})
	}
	want := 0
	for range 5 {
		for i, write := range []func(pgxLike) error{insert, copyRow, sendBatch, transact} {
			for _, pool := range []pgxLike{p, primary} {
				pgtest.OK(t, write(pool))
				want++
				n := harness.PgxValue[int](t, ctx, p, "SELECT count(*) FROM t")
				if n != want {
					t.Fatalf("after write %d through %T, a read sees %d rows, want %d", i, pool, n, want)
				}
				b := &pgx.Batch{}
				b.Queue("SELECT count(*) FROM t").QueryRow(func(row pgx.Row) error { return row.Scan(&n) })
				b.Queue("SELECT 1")
				pgtest.OK(t, p.SendBatch(ctx, b).Close())
				if n != want {
					t.Fatalf("after write %d through %T, a batch sees %d rows, want %d", i, pool, n, want)
				}
			}
		}
	}
}

// Both pools continue after a failover, and no acknowledged write is missing.
func TestPgxPoolsFollowAFailover(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	ctx := pgtest.Context(t)
	p := openPgx(t, c)
	primary, err := p.PrimaryPool(ctx, nil)
	pgtest.OK(t, err)
	t.Cleanup(primary.Close)
	harness.PgxExec(t, ctx, p, "CREATE TABLE t (i int)")
	harness.PgxExec(t, ctx, primary, "INSERT INTO t VALUES (1)")
	pgtest.OK(t, c.WaitCaughtUp(ctx))

	next, err := c.Failover(ctx)
	pgtest.OK(t, err)
	b := &pgx.Batch{}
	b.Queue("INSERT INTO t VALUES (2)")
	b.Queue("INSERT INTO t VALUES (3)")
	pgtest.OK(t, p.SendBatch(ctx, b).Close())
	harness.PgxExec(t, ctx, p, "INSERT INTO t VALUES (4)")
	harness.Await(t, "the pgxpool.Pool to use the new primary", func() bool {
		var node string
		err := primary.QueryRow(ctx, "INSERT INTO t VALUES (5) RETURNING inet_server_port()::text").Scan(&node)
		return err == nil && strings.HasSuffix(next.Addr(), node)
	})
	var n int
	pgtest.OK(t, p.QueryRow(helios.Replica(ctx), "SELECT count(DISTINCT i) FROM t").Scan(&n))
	if n != 5 {
		t.Errorf("%d of 5 writes are there", n)
	}
}
