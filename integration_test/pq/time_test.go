package pq_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/lib/pq"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// This file compares the drivers over time: with repeated statements, other programs, cancelled calls and lost backends.

// elsewhere lets another program execute a text.
func elsewhere(text string) step {
	return step{"Another program: " + text, func(ctx context.Context, c *client) string { return showResult(c.other.ExecContext(ctx, text)) }}
}

// failing hides the error of a step, which the drivers word differently.
func failing(name string, run func(context.Context, *client) error) step {
	return step{name, func(ctx context.Context, c *client) string { return fmt.Sprint("fails: ", run(ctx, c) != nil) }}
}

var (
	cancelled = failing("a call that is cancelled", func(ctx context.Context, c *client) error {
		ctx, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		_, err := c.on().ExecContext(ctx, "SELECT pg_sleep(60)")
		return err
	})
	endedBackend = failing("a call whose backend ends", func(ctx context.Context, c *client) error {
		_, err := c.on().ExecContext(ctx, "SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(60)")
		return err
	})
	cancelledTx = failing("a transaction whose context ends in a statement", func(ctx context.Context, c *client) error {
		limited, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		tx, err := c.db.BeginTx(limited, nil)
		if err == nil {
			_, err = tx.ExecContext(ctx, "SELECT pg_sleep(20)")
			tx.Rollback()
		}
		return err
	})
	nested = step{"50 transactions within each other", func(ctx context.Context, c *client) string {
		c.db.SetMaxOpenConns(0)
		defer c.db.SetMaxOpenConns(1)
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		for range 50 {
			tx, err := c.db.BeginTx(ctx, nil)
			if err != nil {
				return showError(err)
			}
			defer tx.Rollback()
			if _, err := tx.ExecContext(ctx, "SELECT 1"); err != nil {
				return showError(err)
			}
		}
		return allItems.run(ctx, c)
	}}
)

func repeated(n int, steps ...step) []step { return slices.Repeat(steps, n) }

// migrated executes a statement before and after another program has changed the type of its column.
func migrated(from, to string, before, after any) []step {
	const insert = "INSERT INTO m VALUES ($1)"
	return slices.Concat(
		[]step{elsewhere("CREATE TABLE m (v " + from + ")")}, repeated(6, exec(insert, before), query("SELECT * FROM m WHERE $1", true)),
		[]step{
			elsewhere("DELETE FROM m; ALTER TABLE m ALTER v TYPE " + to + ", ADD w int"), exec(insert, after),
			beginTx, exec(insert, after), query("SELECT * FROM m WHERE $1", true), commit, elsewhere("DROP TABLE m"),
		})
}

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.FixedZone("", 9*3600))

var storiesInTime = map[string][]step{
	"now": append(repeated(5, exec("INSERT INTO loaded (i, at) VALUES ($1, 'now')", 1), exec("INSERT INTO loaded (at) VALUES ('now')")),
		query("SELECT count(DISTINCT at) FROM loaded")),
	"now in a read":            repeated(3, elsewhere("INSERT INTO loaded (at) VALUES (now())"), query("SELECT count(*) FROM loaded WHERE at < 'now' AND $1", true)),
	"now after a new Prepare":  append(repeated(3, prepared("INSERT INTO loaded (i, at) VALUES ($1, 'now')", 1)), query("SELECT count(DISTINCT at) FROM loaded")),
	"timestamp to timestamptz": migrated("timestamp", "timestamptz", noon, noon),
	"int to text":              migrated("int", "text", "1", "007"),
	"int to bigint":            migrated("int", "bigint", 1, 3_000_000_000),
	"real to numeric":          migrated("real", "numeric", "1", "1234567.89"),
	"text to bytea":            migrated("text", "bytea USING ''", `a\b`, `a\b`),
	"nested transactions":      {nested},
	"ROLLBACK before Commit":   {beginTx, exec("INSERT INTO items (id) VALUES (1)"), exec("ROLLBACK"), commit, allItems},
	"context of BeginTx":       {cancelledTx, allItems},
}

func TestPQStoriesInTimeEndAsWithLibPQ(t *testing.T) {
	tier.CI(t)
	p := newComparison(t).pair(t, "helios-pq")
	awaitReplica(t, p.got.db)
	for _, name := range slices.Sorted(maps.Keys(storiesInTime)) {
		t.Run(name, func(t *testing.T) {
			p.same(t, storiesInTime[name]...)
			p.eachSame(t, append(cleanUp, elsewhere("DROP TABLE IF EXISTS m"))...)
		})
	}
}

// A setUp is a connector that executes a statement on each new connection.
type setUp struct {
	driver.Connector
	text string
}

func (s setUp) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := s.Connector.Connect(ctx)
	if err == nil {
		_, err = conn.(driver.ExecerContext).ExecContext(ctx, s.text, nil)
	}
	return conn, err
}

// withSetUp returns a handle with one connection, whose connector executes text.
func withSetUp(t *testing.T, connector driver.Connector, text string) *sql.DB {
	t.Helper()
	db := sql.OpenDB(setUp{connector, text})
	db.SetMaxOpenConns(1)
	t.Cleanup(func() {
		db.Close()
		if closer, ok := connector.(interface{ Close() error }); ok {
			closer.Close()
		}
	})
	return db
}

func TestPQAConnectionKeepsTheRoleOfItsConnectorOrIsReplaced(t *testing.T) {
	tier.CI(t)
	c, ctx := newComparison(t), pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE ROLE tenant SUPERUSER"))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	connectorOf := func(driverName, dsn string) driver.Connector {
		if driverName == "postgres" {
			connector, err := pq.NewConnector(forPQ(dsn))
			pgtest.OK(t, err)
			return connector
		}
		connector, err := openAs(t, driverName, dsn).Driver().(driver.DriverContext).OpenConnector(forPQ(dsn))
		pgtest.OK(t, err)
		return connector
	}
	for _, driverName := range []string{"helios-pq", "helios"} {
		who := scan[string]("SELECT current_user")
		p := &pair{
			want: client{db: withSetUp(t, connectorOf("postgres", inDatabase(c.Primary().DSN(), "reference")), "SET ROLE tenant")},
			got:  client{db: withSetUp(t, connectorOf(driverName, c.DSN()), "SET ROLE tenant")},
		}
		p.same(t, who, who, cancelled, who, endedBackend, who, beginTx, endedBackend, failing("Rollback", func(ctx context.Context, c *client) error {
			rollback.run(ctx, c)
			return nil
		}), who)
		if got := harness.Value[string](t, ctx, p.got.db, "SELECT current_user"); got != "tenant" {
			t.Errorf("%s: the role is %s", driverName, got)
		}
	}
}
