package driver_test

import (
	"context"
	"database/sql"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

const shownSchema = `
	CREATE SCHEMA tenant;
	CREATE TABLE tenant.rows (id int PRIMARY KEY);
	CREATE TABLE public.rows (id int PRIMARY KEY);
	CREATE TABLE deferred (id int UNIQUE DEFERRABLE INITIALLY DEFERRED);
	CREATE TABLE last AS SELECT 0 AS id;
	CREATE TABLE triggering (id int);
	CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
		DECLARE c refcursor; x int;
		BEGIN OPEN c FOR UPDATE last SET id = NEW.id RETURNING id; FETCH c INTO x; RETURN NEW; END $$;
	CREATE TRIGGER note AFTER INSERT ON triggering FOR EACH ROW EXECUTE FUNCTION note()`

// A shownScene is a program beside another one that writes to the primary.
type shownScene struct {
	*testing.T
	db    *sql.DB
	other *pgtest.Node
}

// inTx executes the statements in a transaction, and returns it.
func (s shownScene) inTx(ctx context.Context, id int, statements ...string) *sql.Tx {
	tx := beginTx(s, ctx, s.db, nil)
	for _, text := range statements {
		harness.Exec(s, ctx, tx, withID(text, id))
	}
	return tx
}

func (s shownScene) otherInserts(ctx context.Context, table string, id int) {
	pgtest.OK(s, s.other.Exec(ctx, withID("INSERT INTO "+table+" VALUES (?)", id)))
}

func (s shownScene) wantDuplicate(err error) {
	if harness.SQLState(err) != "23505" {
		s.Fatalf("got %v, want a duplicate key", err)
	}
}

// onPrimaryPool calls f with a connection of a pgxpool.Pool.
func (s shownScene) onPrimaryPool(ctx context.Context, f func(*pgxpool.Conn) error) {
	p, err := heliospgx.FromDB(s.db)
	pgtest.OK(s, err)
	pool, err := p.PrimaryPool(ctx, nil)
	pgtest.OK(s, err)
	defer pool.Close()
	pgtest.OK(s, pool.AcquireFunc(ctx, f))
}

func withID(text string, id int) string { return strings.ReplaceAll(text, "?", strconv.Itoa(id)) }

// A rewriter replaces the text of a statement.
type rewriter string

func (r rewriter) RewriteQuery(context.Context, *pgx.Conn, string, []any) (string, []any, error) {
	return string(r), nil, nil
}

// shownWays lists ways in which a program learns that a table has a row.
var shownWays = []struct {
	name, table string
	learn       func(ctx context.Context, s shownScene, id int)
}{
	{"a duplicate key", "rows", func(ctx context.Context, s shownScene, id int) {
		s.otherInserts(ctx, "rows", id)
		_, err := s.db.ExecContext(ctx, "INSERT INTO rows VALUES ($1)", id)
		s.wantDuplicate(err)
	}},
	{"a duplicate key in a transaction", "rows", func(ctx context.Context, s shownScene, id int) {
		s.otherInserts(ctx, "rows", id)
		tx := s.inTx(ctx, id)
		_, err := tx.ExecContext(ctx, "INSERT INTO rows VALUES ($1)", id)
		s.wantDuplicate(err)
		pgtest.OK(s, tx.Rollback())
	}},
	{"a duplicate key at the commit", "deferred", func(ctx context.Context, s shownScene, id int) {
		s.otherInserts(ctx, "deferred", id)
		s.wantDuplicate(s.inTx(ctx, id, "INSERT INTO deferred VALUES (?)").Commit())
	}},
	{"a duplicate key at the commit of a single statement", "deferred", func(ctx context.Context, s shownScene, id int) {
		s.otherInserts(ctx, "deferred", id)
		_, err := s.db.ExecContext(ctx, "INSERT INTO deferred VALUES ($1)", id)
		s.wantDuplicate(err)
	}},
	{"a lock before a rollback", "rows", func(ctx context.Context, s shownScene, id int) {
		s.otherInserts(ctx, "rows", id)
		pgtest.OK(s, s.inTx(ctx, id, "SELECT id FROM rows WHERE id = ? FOR UPDATE").Rollback())
	}},
	{"a read between a write and a rollback", "rows", func(ctx context.Context, s shownScene, id int) {
		s.otherInserts(ctx, "rows", id)
		pgtest.OK(s, s.inTx(ctx, id, "INSERT INTO deferred VALUES (?)", "SELECT id FROM rows WHERE id = ?").Rollback())
	}},
	{"COMMIT as SQL", "rows", func(ctx context.Context, s shownScene, id int) {
		pgtest.OK(s, s.inTx(ctx, id, "INSERT INTO rows VALUES (?)", "COMMIT").Rollback())
	}},
	{"COMMIT AND CHAIN as SQL", "rows", func(ctx context.Context, s shownScene, id int) {
		pgtest.OK(s, s.inTx(ctx, id, "INSERT INTO rows VALUES (?)", "COMMIT AND CHAIN").Rollback())
	}},
	{"a write after ROLLBACK as SQL", "rows", func(ctx context.Context, s shownScene, id int) {
		pgtest.OK(s, s.inTx(ctx, id, "ROLLBACK", "INSERT INTO rows VALUES (?)").Rollback())
	}},
	{"a quoted search_path", "tenant.rows", func(ctx context.Context, s shownScene, id int) {
		pgtest.OK(s, s.inTx(ctx, id, `SET LOCAL "search_path" = tenant`, "INSERT INTO rows VALUES (?)").Commit())
	}},
	{"an UPDATE as the query of a cursor", "last", func(ctx context.Context, s shownScene, id int) {
		harness.Exec(s, ctx, s.db, "INSERT INTO triggering VALUES ($1)", id)
	}},
	{"a prepared statement whose name is SQL", "rows", func(ctx context.Context, s shownScene, id int) {
		s.onPrimaryPool(ctx, func(conn *pgxpool.Conn) error {
			_, err := conn.Conn().Prepare(ctx, "select next", "INSERT INTO rows VALUES ($1)")
			harness.PgxExec(s, ctx, conn, "select next", id)
			return err
		})
	}},
	{"a rewritten statement", "rows", func(ctx context.Context, s shownScene, id int) {
		s.onPrimaryPool(ctx, func(conn *pgxpool.Conn) error {
			_, err := conn.Exec(ctx, "", rewriter(withID("INSERT INTO rows VALUES (?)", id)))
			return err
		})
	}},
}

func TestReadsFindTheRowsThatTheProgramKnowsOf(t *testing.T) {
	tier.Nightly(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	pgtest.OK(t, c.Primary().Exec(pgtest.Context(t), shownSchema))
	id := 0
	for _, way := range shownWays {
		for _, inSession := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/session=%t", way.name, inSession), func(t *testing.T) {
				ctx := pgtest.Context(t)
				if inSession {
					ctx = helios.WithSession(ctx, helios.NewSession())
				}
				s := shownScene{t, open(t, c, "max_lag=0"), c.Primary()}
				find := "SELECT count(*) FROM " + way.table + " WHERE id = $1"

				// After the first time, the catalog knows the tables.
				id++
				pgtest.OK(t, c.Lag(ctx, c.Nodes[1], 0))
				way.learn(ctx, s, id)
				pgtest.OK(t, c.WaitCaughtUp(ctx))
				harness.Await(t, "a read on the replica", func() bool {
					return harness.Value[bool](t, ctx, s.db, "SELECT pg_is_in_recovery() FROM "+way.table+" LIMIT 1")
				})

				id++
				pgtest.OK(t, c.Lag(ctx, c.Nodes[1], time.Hour))
				way.learn(ctx, s, id)
				if harness.Value[int](t, ctx, s.db, find, id) != 1 {
					t.Error("the next read did not find the row")
				}
			})
		}
	}
}
