package driver_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// A way is one form in which a program writes rows. Each call writes rows with its own id. The
// column named "part" numbers the rows of a call from 0.
type way struct {
	name  string
	parts int  // rows written by a call that succeeds
	apart bool // true if the rows of a call are committed one by one, false if together
	rows  bool // true if the statement returns rows to the program
	run   func(ctx context.Context, db *sql.DB, id int) error
}

// schema creates the objects that the ways use. The table has no unique constraint, so a statement
// that was executed twice leaves two rows.
var schema = []string{
	"CREATE TABLE once (id int, part int)",
	"CREATE PROCEDURE add(id int) LANGUAGE sql AS 'INSERT INTO once VALUES (id, 0)'",
	`CREATE PROCEDURE add_apart(id int) LANGUAGE plpgsql AS
		'BEGIN INSERT INTO once VALUES (id, 0); COMMIT; INSERT INTO once VALUES (id, 1); END'`,
	"CREATE FUNCTION add_one(id int) RETURNS int LANGUAGE sql AS 'INSERT INTO once VALUES (id, 0) RETURNING id'",
}

// ways are all forms in which a program can write.
var ways = []way{
	{name: "exec", parts: 1, run: text("INSERT INTO once VALUES ($1, 0)")},
	{name: "without arguments", parts: 1, run: literal("INSERT INTO once VALUES (%d, 0)")},
	{name: "exec mode", parts: 1, run: func(ctx context.Context, db *sql.DB, id int) error {
		_, err := db.ExecContext(ctx, "INSERT INTO once VALUES ($1, 0)", pgx.QueryExecModeSimpleProtocol, id)
		return err
	}},
	{name: "query", parts: 1, rows: true, run: row("INSERT INTO once VALUES ($1, 0) RETURNING id")},
	{name: "many rows", parts: 40, rows: true, run: manyRows},
	{name: "with", parts: 1, rows: true, run: row("WITH x AS (INSERT INTO once VALUES ($1, 0) RETURNING id) SELECT id FROM x")},
	{name: "explain", parts: 1, rows: true, run: manyLines},
	{name: "function", parts: 1, rows: true, run: row("SELECT add_one($1)")},
	{name: "procedure", parts: 1, run: text("CALL add($1)")},
	{name: "procedure with a commit", parts: 2, apart: true, run: text("CALL add_apart($1)")},
	{name: "block", parts: 1, run: literal("DO $$ BEGIN INSERT INTO once VALUES (%d, 0); END $$")},
	{name: "several statements", parts: 2, run: literal("INSERT INTO once VALUES (%[1]d, 0); INSERT INTO once VALUES (%[1]d, 1)")},
	{name: "several statements in a block", parts: 2, run: literal("BEGIN; INSERT INTO once VALUES (%[1]d, 0); INSERT INTO once VALUES (%[1]d, 1); COMMIT")},
	{name: "prepared", parts: 1, run: prepared},
	{name: "session", parts: 1, run: session},
	{name: "transaction", parts: 1, run: transaction(nil, 1)},
	{name: "transaction of three", parts: 3, run: transaction(nil, 3)},
	{name: "repeatable read", parts: 2, run: transaction(&sql.TxOptions{Isolation: sql.LevelRepeatableRead}, 2)},
	{name: "rolled back", parts: 0, run: rolledBack},
}

// text returns a run function that executes query with the id as its argument.
func text(query string) func(context.Context, *sql.DB, int) error {
	return func(ctx context.Context, db *sql.DB, id int) error {
		_, err := db.ExecContext(ctx, query, id)
		return err
	}
}

// literal returns a run function that executes format with the id as part of the text.
func literal(format string) func(context.Context, *sql.DB, int) error {
	return func(ctx context.Context, db *sql.DB, id int) error {
		_, err := db.ExecContext(ctx, fmt.Sprintf(format, id))
		return err
	}
}

// row returns a run function that reads one row and checks that it holds the id.
func row(query string) func(context.Context, *sql.DB, int) error {
	return func(ctx context.Context, db *sql.DB, id int) error {
		var got int
		if err := db.QueryRowContext(ctx, query, id).Scan(&got); err != nil {
			return err
		}
		if got != id {
			return fmt.Errorf("got the row of id %d for the call with id %d", got, id)
		}
		return nil
	}
}

// manyRows writes with a statement whose first rows arrive before the commit.
func manyRows(ctx context.Context, db *sql.DB, id int) error {
	const query = "INSERT INTO once SELECT $1, n FROM generate_series(0, 39) n RETURNING part, repeat('x', 200)"
	return readAll(db.QueryContext(ctx, query, id))
}

// manyLines writes with EXPLAIN ANALYZE.
func manyLines(ctx context.Context, db *sql.DB, id int) error {
	return readAll(db.QueryContext(ctx, "EXPLAIN ANALYZE INSERT INTO once VALUES ($1, 0)", id))
}

// readAll reads all rows, because a write is committed only after its last row.
func readAll(rows *sql.Rows, err error) error {
	if err != nil {
		return err
	}
	for rows.Next() {
	}
	return errors.Join(rows.Err(), rows.Close())
}

// prepared prepares a statement for this call only. The server keeps the statement as long as the
// connection exists.
func prepared(ctx context.Context, db *sql.DB, id int) error {
	stmt, err := db.PrepareContext(ctx, "INSERT INTO once VALUES ($1, 0)")
	if err != nil {
		return err
	}
	defer stmt.Close()
	_, err = stmt.ExecContext(ctx, id)
	return err
}

// session writes in a session that has state on the server.
func session(ctx context.Context, db *sql.DB, id int) error {
	conn, err := db.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	if _, err := conn.ExecContext(ctx, "SET work_mem = '5MB'"); err != nil {
		return err
	}
	_, err = conn.ExecContext(ctx, "INSERT INTO once VALUES ($1, 0)", id)
	return err
}

// transaction returns a run function that writes the given number of rows in one transaction.
func transaction(opts *sql.TxOptions, parts int) func(context.Context, *sql.DB, int) error {
	return func(ctx context.Context, db *sql.DB, id int) error {
		tx, err := db.BeginTx(ctx, opts)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if err := writeParts(ctx, tx, id, parts); err != nil {
			return err
		}
		return tx.Commit()
	}
}

// writeParts inserts rows and checks that the transaction reads them.
func writeParts(ctx context.Context, tx *sql.Tx, id, parts int) error {
	for part := range parts {
		if _, err := tx.ExecContext(ctx, "INSERT INTO once VALUES ($1, $2)", id, part); err != nil {
			return err
		}
	}
	var n int
	if err := tx.QueryRowContext(ctx, "SELECT count(*) FROM once WHERE id = $1", id).Scan(&n); err != nil {
		return err
	}
	if n != parts {
		return fmt.Errorf("a transaction that wrote %d rows reads %d", parts, n)
	}
	return nil
}

// rolledBack writes in a transaction that is rolled back.
func rolledBack(ctx context.Context, db *sql.DB, id int) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	return errors.Join(writeParts(ctx, tx, id, 1), tx.Rollback())
}

// calls runs clients that write in all ways, and records the result of each call.
type calls struct {
	ways []way
	next atomic.Int64 // number of calls that have begun
	done atomic.Int64 // number of calls that have ended

	acked   atomic.Int64 // number of calls that wrote rows and returned no error
	pace    harness.Pace
	quit    atomic.Bool
	running sync.WaitGroup

	mu      sync.Mutex
	told    map[int]error // guarded by mu; errors that the calls returned, by id
	longest time.Duration // guarded by mu; longest duration of a call
}

// newCalls creates the schema. The calls use the chosen ways, or all ways if none is chosen.
func newCalls(t testing.TB, primary *pgtest.Node, chosen ...way) *calls {
	t.Helper()
	for _, sql := range schema {
		pgtest.OK(t, primary.Exec(pgtest.Context(t), sql))
	}
	if len(chosen) == 0 {
		chosen = ways
	}
	return &calls{ways: chosen, told: map[int]error{}}
}

// one() makes one call on db.
func (c *calls) one(ctx context.Context, db *sql.DB) error {
	id := int(c.next.Add(1)) - 1
	begun := time.Now()
	err := c.way(id).run(ctx, db, id)
	took := time.Since(begun)
	c.mu.Lock()
	c.told[id], c.longest = err, max(c.longest, took)
	c.mu.Unlock()
	if err == nil && c.way(id).parts > 0 {
		c.acked.Add(1)
	}
	c.done.Add(1)
	return err
}

// ackedFrom returns the ways of the acknowledged writes with this id or a later one.
func (c *calls) ackedFrom(id int) (names []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for told, err := range c.told {
		if told >= id && err == nil && c.way(told).parts > 0 {
			names = append(names, c.way(told).name)
		}
	}
	return names
}

// start starts clients that make calls until stop. They are distributed over the handles.
func (c *calls) start(t testing.TB, dbs []*sql.DB, clients int) {
	t.Helper()
	for n := range clients {
		db := dbs[n%len(dbs)]
		c.running.Go(func() {
			for ; !c.quit.Load(); c.pace.Pause() {
				c.one(context.Background(), db)
			}
		})
	}
	t.Cleanup(c.stop)
}

// stop lets every client finish its call, and returns when all have ended.
func (c *calls) stop() {
	c.quit.Store(true)
	c.running.Wait()
}

// awaitDone returns when n more calls have ended.
func (c *calls) awaitDone(t testing.TB, n int64) {
	t.Helper()
	want := c.done.Load() + n
	c.pace.Await(t, fmt.Sprintf("%d more calls", n), func() bool { return c.done.Load() >= want })
}

// way returns the way of the call with this id.
func (c *calls) way(id int) *way { return &c.ways[id%len(c.ways)] }

// audit waits until no client is connected, and compares the results of the calls with the rows of
// a node. It logs a summary, and returns the number of calls with each outcome.
func (c *calls) audit(t testing.TB, title string, node *pgtest.Node) map[string]int {
	t.Helper()
	rows := partsOf(t, node)
	c.mu.Lock()
	defer c.mu.Unlock()
	tally := map[string]int{}
	for id, err := range c.told {
		if wrong := c.way(id).wrong(rows[id], err); wrong != "" {
			t.Errorf("%s: id %d %s: rows by part %v, the call returned %v", c.way(id).name, id, wrong, rows[id], err)
		}
		tally[outcomeOf(err, len(rows[id]) > 0)]++
	}
	for id := range rows {
		if _, ok := c.told[id]; !ok {
			t.Errorf("%s: id %d has rows, but no call has returned for it", c.way(id).name, id)
		}
	}
	t.Logf("FIGURES %s: %d calls in %d ways, the longest took %v: %s",
		title, len(c.told), len(c.ways), c.longest.Round(time.Millisecond), listed(tally))
	return tally
}

// wrong() compares the error of a call with the rows that the call has written. It describes the
// contradiction, or returns "" if there is none. The map rows has the number of rows for each part.
func (w *way) wrong(rows map[int]int, err error) string {
	there := len(rows)
	switch {
	case slices.Max(append(slices.Collect(maps.Values(rows)), 0)) > 1:
		return "was executed more than once"
	case there > w.parts, there < w.parts && there > 0 && !w.apart:
		return "left only some of the rows that are committed together"
	case err == nil && there != w.parts:
		return "was acknowledged, but its rows are missing"
	case err == nil, there == 0, errors.Is(err, helios.ErrOutcomeUnknown) && !helios.SafeToRetry(err):
		return ""
	case w.rows && interrupted(err):
		return "" // database/sql has replaced the driver's error by the context's
	case w.apart && refused(err):
		return "" // the server ended the procedure between its two commits
	default:
		return "left rows, but its error is not ErrOutcomeUnknown"
	}
}

// interrupted reports whether err is a context's error that comes from database/sql and not from
// the driver. database/sql returns such an error if the context ends while rows are read.
func interrupted(err error) bool {
	_, fromDriver := errors.AsType[*helios.RouteError](err)
	return !fromDriver && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled))
}

// refused reports whether err is an error message of the server.
func refused(err error) bool {
	_, server := err.(*pgconn.PgError) //nolint:errorlint // the driver returns it bare
	return server
}

// outcomeOf names the outcome of a call.
func outcomeOf(err error, there bool) string {
	switch {
	case err == nil:
		return "ok"
	case there:
		return kind(err) + ", executed"
	default:
		return kind(err) + ", not executed"
	}
}

// onlyKinds fails the test for every outcome in tally whose kind is not listed.
func onlyKinds(t testing.TB, tally map[string]int, kinds ...string) {
	t.Helper()
	for outcome, n := range tally {
		if name, _, _ := strings.Cut(outcome, ","); !slices.Contains(kinds, name) {
			t.Errorf("%d calls ended with %s, want one of %q", n, outcome, kinds)
		}
	}
}

// listed returns the counts in one line, sorted by name.
func listed(counts map[string]int) string {
	texts := make([]string, 0, len(counts))
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		texts = append(texts, fmt.Sprintf("%d × %s", counts[name], name))
	}
	return strings.Join(texts, "; ")
}

// partsOf waits until all client sessions on a node have ended, and returns how many rows each part
// of each id has.
func partsOf(t testing.TB, n *pgtest.Node) map[int]map[int]int {
	t.Helper()
	ctx := pgtest.Context(t)
	pgtest.OK(t, n.Await(ctx, noDriverConnections))
	found, err := n.Conn(t).Query(ctx, "SELECT id, part, count(*) FROM once GROUP BY id, part")
	pgtest.OK(t, err)
	defer found.Close()
	rows := map[int]map[int]int{}
	for found.Next() {
		var id, part, count int
		pgtest.OK(t, found.Scan(&id, &part, &count))
		if rows[id] == nil {
			rows[id] = map[int]int{}
		}
		rows[id][part] = count
	}
	pgtest.OK(t, found.Err())
	return rows
}

// openAllModes opens handles with different values of lsn, resolve and retry. They are closed at
// the end of the test, or earlier by closeAll.
func openAllModes(t testing.TB, c *pgtest.Cluster, params ...string) (dbs []*sql.DB, closeAll func()) {
	t.Helper()
	for _, more := range [][]string{
		{"lsn=eager"},
		{"lsn=eager", "resolve=all"},
		{"lsn=lazy", "pool_max_conns=3", "resolve=off"},
		{"lsn=off", "consistency=eventual", "retry=off"},
	} {
		dbs = append(dbs, open(t, c, append(more, params...)...))
	}
	return dbs, func() {
		for _, db := range dbs {
			pgtest.OK(t, db.Close())
		}
	}
}
