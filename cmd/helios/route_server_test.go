package main

import (
	"context"
	"database/sql"
	"regexp"
	"strings"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver pgx

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/wait"
)

// shopReport is the report about the statements of runShop.
const shopReport = `Replicas can answer 5 of 16 statements (31%).

COUNT  REASON                          STATEMENT
3      function price_of is not known  SELECT price_of($1)
                                       remedy: if the function only reads, declare it STABLE or add it to read_functions
2      a transaction that only reads   SELECT count(*) FROM orders
                                       remedy: begin the transaction with sql.TxOptions{ReadOnly: true}
2      a transaction that only reads   SELECT id FROM orders WHERE state = $1
                                       remedy: begin the transaction with sql.TxOptions{ReadOnly: true}
1      a transaction that may write    SELECT name FROM users WHERE id = $1
                                       remedy: execute it before the transaction, unless it needs its changes or locks
1      UPDATE                          UPDATE orders SET state = $1 WHERE id = $2
1      INSERT                          INSERT INTO orders VALUES ($1, $2)
1      SET                             SET work_mem = $1
                                       remedy: put the setting into the connection string
`

// lastOfShop matches the execution of the last statement of runShop in a log.
var lastOfShop = regexp.MustCompile(`(statement|execute <unnamed>): SET work_mem = .*\n`)

func TestRouteReadsTheLogOfAServer(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Settings: map[string]string{
		"logging_collector": "on", "log_destination": "stderr,csvlog", "log_filename": "postgresql.log", "log_line_prefix": "%m [%p] ",
	}})
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE users (id int, name text)"))
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE orders (id int, state text)"))
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE FUNCTION price_of(int) RETURNS int LANGUAGE sql AS 'SELECT $1'"))
	for name, setting := range map[string]string{"every statement": "log_statement=all", "every duration": "log_min_duration_statement=0"} {
		for driver, dsn := range map[string]string{"pgx": c.Primary().DSN(setting), "helios": c.DSN(setting)} {
			t.Run(name+" of "+driver, func(t *testing.T) {
				before := map[string]string{"log": serverLog(t, c, "log"), "csv": serverLog(t, c, "csv")}
				runShop(t, driver, dsn)
				for ending := range before {
					var log string
					pgtest.OK(t, wait.Until(ctx, 10*time.Millisecond, func() (bool, error) { // another process writes the log
						log = strings.TrimPrefix(serverLog(t, c, ending), before[ending])
						return lastOfShop.MatchString(log), nil
					}))
					code, out, stderr := runHelios(ctx, log, "route", "--log")
					if code != cli.ExitOK || out != shopReport {
						t.Errorf("route --log = %d, %q, want\n%s\ngot\n%s\nfor\n%s", code, stderr, shopReport, out, log)
					}
				}
			})
		}
	}
}

// serverLog returns a log file of the primary.
func serverLog(t *testing.T, c *pgtest.Cluster, ending string) string {
	t.Helper()
	text, err := pgtest.Value[string](pgtest.Context(t), c.Primary(), "SELECT pg_read_file('log/postgresql."+ending+"')")
	pgtest.OK(t, err)
	return text
}

// runShop executes the statements of a small shop.
func runShop(t *testing.T, driver, dsn string) {
	t.Helper()
	ctx := pgtest.Context(t)
	db, err := sql.Open(driver, dsn)
	pgtest.OK(t, err)
	defer db.Close()
	exec := func(on interface {
		ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	}, query string, args ...any,
	) {
		t.Helper()
		_, err := on.ExecContext(ctx, query, args...)
		pgtest.OK(t, err)
	}
	for id := range 4 {
		exec(db, "SELECT name\n  FROM users -- of the shop\n\tWHERE id = $1", id)
	}
	for id := range 3 {
		exec(db, "SELECT price_of($1)", id)
	}
	for _, queries := range [][]string{
		{"SELECT id FROM orders WHERE state = 'new'", "SELECT count(*) FROM orders"},
		{"SELECT id FROM orders WHERE state = 'open'", "SELECT count(*) FROM orders"},
		{"SELECT name FROM users WHERE id = 1", "UPDATE orders SET state = 'paid' WHERE id = 1"},
	} {
		tx, err := db.BeginTx(ctx, nil)
		pgtest.OK(t, err)
		for _, query := range queries {
			exec(tx, query)
		}
		pgtest.OK(t, tx.Commit())
	}
	tx, err := db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
	pgtest.OK(t, err)
	exec(tx, "SELECT id FROM orders")
	pgtest.OK(t, tx.Commit())
	exec(db, "INSERT INTO orders VALUES ($1, $2)", 2, "it's new")
	exec(db, "SET work_mem = '8MB'")
}
