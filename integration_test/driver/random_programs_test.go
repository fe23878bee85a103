package driver_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// Programs of random statements have the same results, errors and effects with helios as with pgx.
// helios uses a cluster whose replica lags, and pgx a single server.
func TestRandomProgramsRunAsOnThePrimary(t *testing.T) {
	tier.CI(t)
	w := newWorlds(t)
	programs := uint64(tier.Size(15, 500))
	for seed := range programs {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			w.begin(t)
			p := randomProgram{worlds: w, random: rand.New(rand.NewPCG(seed, 13))}
			if !p.run(t) {
				t.Logf("the last steps:\n%s", strings.Join(p.steps[max(0, len(p.steps)-15):], "\n"))
			}
		})
	}
}

// worldSchema creates the objects that random programs use.
const worldSchema = `
DROP SCHEMA public CASCADE;
CREATE SCHEMA public;
CREATE TABLE items (id int PRIMARY KEY, n int CHECK (n < 1000));
CREATE TABLE log (id serial, what text);
CREATE UNLOGGED TABLE unlogged (a int);
CREATE SEQUENCE numbers;
CREATE VIEW shown AS SELECT id, n FROM items WHERE n > 3;
CREATE MATERIALIZED VIEW kept AS SELECT count(*) AS n FROM items WITH NO DATA;
CREATE FUNCTION total() RETURNS bigint LANGUAGE sql STABLE AS 'SELECT sum(n) FROM items';
CREATE FUNCTION add(k int, v int) RETURNS int LANGUAGE plpgsql AS
	'BEGIN INSERT INTO items VALUES (k, v) ON CONFLICT DO NOTHING; RETURN v; END';
CREATE FUNCTION log(what text) RETURNS text LANGUAGE sql AS 'INSERT INTO log (what) VALUES ($1) RETURNING what';
CREATE PROCEDURE fill(k int) LANGUAGE plpgsql AS
	'BEGIN INSERT INTO log (what) VALUES (''fill''); COMMIT; INSERT INTO items VALUES (k, k); END';`

// statements are executed in transactions and outside of them. $k and $n are replaced by small
// numbers.
var statements = strings.Split(strings.TrimSpace(`
INSERT INTO items VALUES ($k, $n)
INSERT INTO items VALUES ($k, $n) ON CONFLICT (id) DO UPDATE SET n = items.n + 1 RETURNING n
INSERT INTO items SELECT g, g FROM generate_series($k, $k + 3) g ON CONFLICT DO NOTHING
INSERT INTO items VALUES ($k, 1000)
UPDATE items SET n = n + $n WHERE id <= $k
UPDATE items SET n = $n WHERE id = $k RETURNING id, n
DELETE FROM items WHERE id = $k
DELETE FROM items WHERE id = $k
WITH gone AS (DELETE FROM items WHERE id > $k RETURNING id) SELECT count(*), min(id) FROM gone
WITH added AS (INSERT INTO log (what) VALUES ('with') RETURNING 1) SELECT count(*) FROM items
SELECT count(*), sum(n) FROM items
SELECT id, n FROM items ORDER BY id
SELECT n FROM items WHERE id = $k
SELECT n FROM items WHERE id = $k FOR UPDATE
SELECT id, n FROM shown ORDER BY id LIMIT 3
SELECT (SELECT count(*) FROM log), max(id) FROM items
SELECT what, count(*) FROM log GROUP BY what ORDER BY what
SELECT what, count(*) FROM log GROUP BY what ORDER BY what
SELECT n FROM kept
REFRESH MATERIALIZED VIEW kept
SELECT total()
SELECT add($k, $n)
SELECT log('called')
SELECT log(100)
CALL fill($k)
DO $$ BEGIN INSERT INTO log (what) VALUES ('do'); END $$
DO $$ BEGIN INSERT INTO log (what) VALUES ('do, then fail'); COMMIT; RAISE 'no'; END $$
DO $$ BEGIN INSERT INTO log (what) VALUES ('do once'); COMMIT; EXECUTE 'DEALLOCATE nosuch'; END $$
INSERT INTO log (what) VALUES ('first'); INSERT INTO log (what) VALUES ('second')
INSERT INTO log (what) VALUES ('undone'); SELECT 1/0
SELECT nextval('numbers')
SELECT setval('numbers', $n + 1)
SELECT last_value, is_called FROM numbers
SELECT last_value FROM pg_sequences WHERE sequencename = 'numbers'
SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objid = 42
SELECT pg_try_advisory_xact_lock_shared(42)
SELECT pg_try_advisory_xact_lock(43)
SELECT count(*) FROM pg_snapshot_xip(pg_current_snapshot())
SELECT count(*) FROM pg_stat_activity WHERE application_name = 'holder'
SELECT count(*) FROM unlogged
INSERT INTO unlogged VALUES ($n)
CREATE TABLE extra$k (a int)
DROP TABLE extra$k
DROP TABLE IF EXISTS extra$k
SELECT count(*) FROM extra$k
CREATE TABLE IF NOT EXISTS extra$k AS SELECT id AS a FROM items
TRUNCATE extra$k
ANALYZE items
LOCK TABLE items IN SHARE MODE
SAVEPOINT s
ROLLBACK TO SAVEPOINT s
SELECT pg_notify('channel', 'text')
NOTIFY channel, 'text'
EXPLAIN (COSTS off) UPDATE items SET n = 1 WHERE id = $k
EXPLAIN (ANALYZE, COSTS off, TIMING off, SUMMARY off, BUFFERS off) DELETE FROM items WHERE id = $k
SHOW work_mem
SELECT 1/0
SELECT nothing
SELEC 1`), "\n")

// textsThatCommit are executed only outside of transactions. In a transaction the drivers differ
// after the COMMIT: helios refuses the next statements, and pgx executes them outside of the
// transaction.
var textsThatCommit = strings.Split(strings.TrimSpace(`
INSERT INTO log (what) VALUES ('committed'); COMMIT; SELECT 1/0
INSERT INTO log (what) VALUES ('committed'); COMMIT; INSERT INTO log (what) VALUES ('second'); SELECT 1/0
BEGIN; INSERT INTO log (what) VALUES ('committed'); COMMIT; SELECT nothing`), "\n")

// sessionStatements change or use the state of the session.
var sessionStatements = strings.Split(strings.TrimSpace(`
SET work_mem = '$n1MB'
RESET work_mem
CREATE TEMPORARY TABLE IF NOT EXISTS mine (a int)
INSERT INTO mine VALUES ($n)
SELECT count(*) FROM mine
SELECT pg_advisory_lock(7)
SELECT pg_advisory_unlock(7)
SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objid = 7
PREPARE p AS SELECT count(*) FROM items
EXECUTE p
DEALLOCATE p
DECLARE c CURSOR WITH HOLD FOR SELECT id FROM items ORDER BY id
FETCH 2 FROM c
BEGIN
BEGIN READ ONLY
COMMIT
ROLLBACK`), "\n")

// txOptions are the options with which programs begin transactions.
var txOptions = []*sql.TxOptions{
	nil, nil,
	{ReadOnly: true},
	{ReadOnly: true},
	{Isolation: sql.LevelRepeatableRead},
	{Isolation: sql.LevelRepeatableRead, ReadOnly: true},
	{Isolation: sql.LevelSerializable},
	{Isolation: sql.LevelSerializable, ReadOnly: true},
}

// worlds are two databases with the same contents: a cluster for helios and a single server for
// pgx.
type worlds struct {
	cluster, single *pgtest.Cluster
	drivers
	admins []*pgx.Conn // connections to the cluster's primary and to the single server

	statements, sessionStatements []string // those from which programs choose
}

// newWorlds starts the cluster and the single server. On each, one more session holds a lock in an
// open transaction.
func newWorlds(t *testing.T) *worlds {
	t.Helper()
	ctx := pgtest.Context(t)
	settings := map[string]string{"autovacuum": "off"} // autovacuum would add transactions and locks
	w := &worlds{cluster: pgtest.New(t, pgtest.Options{Replicas: 1, Settings: settings})}
	w.statements, w.sessionStatements = statements, sessionStatements
	w.single = pgtest.New(t, pgtest.Options{Settings: settings})
	for _, c := range []*pgtest.Cluster{w.cluster, w.single} {
		w.admins = append(w.admins, c.Primary().Conn(t))
		holder := c.Primary().Conn(t)
		for _, query := range []string{"SET application_name = 'holder'", "BEGIN", "SELECT pg_current_xact_id(), pg_advisory_xact_lock(42)"} {
			harness.PgxExec(t, ctx, holder, query, pgx.QueryExecModeSimpleProtocol)
		}
	}
	pgtest.OK(t, w.cluster.Lag(ctx, w.cluster.Replicas()[0], 20*time.Millisecond))
	w.ours = open(t, w.cluster)
	pgtest.OK(t, w.ours.PingContext(ctx))
	awaitRoles(t, harness.ClusterOf(t, w.ours), w.cluster.Primary(), 1)
	var err error
	w.theirs, err = sql.Open("pgx", w.single.Primary().DSN())
	pgtest.OK(t, err)
	t.Cleanup(func() { w.theirs.Close() })
	return w
}

// begin creates the schema anew in both databases.
func (w *worlds) begin(t *testing.T) {
	t.Helper()
	for _, admin := range w.admins {
		harness.PgxExec(t, pgtest.Context(t), admin, worldSchema, pgx.QueryExecModeSimpleProtocol)
	}
	w.caughtUp(t)
}

// caughtUp waits until the replica has replayed the primary's current WAL.
func (w *worlds) caughtUp(t *testing.T) {
	t.Helper()
	ctx := pgtest.Context(t)
	lsn, err := w.cluster.Primary().LSN(ctx)
	pgtest.OK(t, err)
	pgtest.OK(t, w.cluster.Replicas()[0].WaitReplayed(ctx, lsn))
}

// randomProgram is a series of random steps that is executed with both drivers.
type randomProgram struct {
	*worlds
	random *rand.Rand
	steps  []string
	sides  [2]side // helios and pgx
	parted bool    // true after a documented difference between the drivers; the program then ends
}

// side is the session and the transaction that a program has open with one driver.
type side struct {
	db    *sql.DB
	pool  pgxLike // the same handle with the methods of pgx; nil if the program does not use them
	keeps bool    // true if the driver does not reset a connection before its next session
	conn  *sql.Conn
	tx    *sql.Tx
}

// run executes up to 30 steps, and reports whether the drivers agreed in all.
func (p *randomProgram) run(t *testing.T) bool {
	t.Helper()
	ctx := pgtest.Context(t)
	p.sides = [2]side{{db: p.ours}, {db: p.theirs, keeps: true}}
	for i := 0; i < 30 && !p.parted; i++ {
		if p.random.IntN(20) == 0 {
			p.caughtUp(t)
		}
		if !p.both(t, p.step(ctx)) {
			return false
		}
	}
	return !slices.ContainsFunc(lastSteps(ctx), func(s step) bool { return !p.both(t, s) })
}

// lastSteps end a program, and show its effects.
func lastSteps(ctx context.Context) []step {
	return []step{
		closing(ctx),
		asking(ctx, "SELECT id, n FROM items ORDER BY id", false),
		asking(ctx, "SELECT what, count(*) FROM log GROUP BY what ORDER BY what", false),
		asking(ctx, "SELECT relname FROM pg_class WHERE relnamespace = 'public'::regnamespace ORDER BY relname", false),
	}
}

// step is an operation. Its function take executes the operation with one driver, and returns the
// result that a program sees.
type step struct {
	name string
	take func(*side) answer
}

// both() executes a step with both drivers, and reports whether they agree.
func (p *randomProgram) both(t *testing.T, s step) bool {
	t.Helper()
	p.steps = append(p.steps, s.name)
	return p.agree(t, s, s.take(&p.sides[0]), s.take(&p.sides[1]))
}

// agree reports whether helios and pgx have the same result for a step.
func (p *randomProgram) agree(t *testing.T, s step, got, want answer) bool {
	t.Helper()
	switch {
	case refusedOnReplica(got.problem):
		p.parted = true
		return true
	case strings.HasPrefix(got.problem, "25P02") && want.problem != "":
		return true // in a failed transaction, pgx may return another error
	}
	if !same(got, want) {
		t.Errorf("%s:\n%+v, pgx has\n%+v", s.name, got, want)
		return false
	}
	return true
}

// step chooses the next step.
func (p *randomProgram) step(ctx context.Context) step {
	choice := p.random.IntN(12)
	switch s := p.sides[0]; {
	case s.tx != nil && choice == 0:
		return ending("commit", (*sql.Tx).Commit)
	case s.tx != nil && choice == 1:
		return ending("rollback", (*sql.Tx).Rollback)
	case s.tx == nil && s.conn == nil && choice == 0:
		return beginning(ctx, txOptions[p.random.IntN(len(txOptions))])
	case s.tx == nil && s.conn == nil && choice == 1:
		return step{"connection", func(s *side) (a answer) {
			var err error
			s.conn, err = s.db.Conn(ctx)
			return answer{problem: problem(err)}
		}}
	case s.tx == nil && s.conn == nil && choice == 2:
		return asking(ctx, randomText(p.random, textsThatCommit), true)
	case s.conn != nil && choice == 0:
		return closing(ctx)
	case s.conn != nil && choice < 6:
		return asking(ctx, randomText(p.random, p.sessionStatements), p.random.IntN(3) == 0)
	}
	return asking(ctx, randomText(p.random, p.statements), p.random.IntN(3) == 0)
}

// randomText returns one of the statements with random numbers.
func randomText(random *rand.Rand, from []string) string {
	number := func() string { return strconv.Itoa(random.IntN(9)) }
	return strings.NewReplacer("$k", number(), "$n", number()).Replace(from[random.IntN(len(from))])
}

// severalInOne reports whether a text has several statements. pgx accepts it only with Exec.
func severalInOne(text string) bool {
	return strings.Contains(text, "; ") && !strings.HasPrefix(text, "DO")
}

// refusedOnReplica reports whether the text of an error says that a read-only transaction on a
// replica has refused a statement that needs the primary.
func refusedOnReplica(text string) bool {
	return strings.Contains(text, "begin the transaction with helios.Primary(ctx)") || strings.HasSuffix(text, "during recovery")
}

// beginning returns a step that begins a transaction.
func beginning(ctx context.Context, o *sql.TxOptions) step {
	return step{fmt.Sprintf("begin %+v", o), func(s *side) answer {
		tx, err := s.db.BeginTx(ctx, o)
		if err == nil {
			s.tx = tx
		}
		return answer{problem: problem(err)}
	}}
}

// ending returns a step that ends the transaction with the function end.
func ending(name string, end func(*sql.Tx) error) step {
	return step{name, func(s *side) answer {
		err := end(s.tx)
		s.tx = nil
		return answer{problem: problem(err)}
	}}
}

// closing returns a step that rolls back the open transaction and closes the open session.
func closing(context.Context) step {
	return step{"close", func(s *side) answer {
		if s.tx != nil {
			s.tx.Rollback() // the error is ignored, since the transaction may have failed
		}
		if s.conn != nil {
			if s.keeps {
				s.conn.Raw(func(any) error { return driver.ErrBadConn })
			}
			s.conn.Close()
		}
		s.tx, s.conn = nil, nil
		return answer{}
	}}
}

// asking returns a step that executes a text. It uses Exec if exec is true or the text has several
// statements. Otherwise it uses Query.
func asking(ctx context.Context, text string, exec bool, args ...any) step {
	exec = exec || severalInOne(text)
	return step{text, func(s *side) answer {
		var on interface {
			querier
			harness.Executor
		} = s.db
		switch {
		case s.tx != nil:
			on = s.tx
		case s.conn != nil:
			on = s.conn
		}
		if !exec {
			return ask(ctx, on, text, args...)
		}
		result, err := on.ExecContext(ctx, text, args...)
		if err != nil {
			return answer{problem: problem(err)}
		}
		n, err := result.RowsAffected()
		return answer{rows: [][]any{{n}}, problem: problem(err)}
	}}
}
