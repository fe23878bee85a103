package driver_test

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/tracker/standalone"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal/relay"
)

// startTracker starts a tracker for the cluster at an address. stop may be called several times.
func startTracker(t testing.TB, c *pgtest.Cluster, address string) (stop func()) {
	t.Helper()
	stop = startTrackerOf(t, c.Nodes, address)
	pgtest.OK(t, c.Primary().Exec(pgtest.Context(t), "CHECKPOINT")) // it lists the running transactions
	return stop
}

func startTrackerOf(t testing.TB, nodes []*pgtest.Node, address string) (stop func()) {
	t.Helper()
	var source []*pgconn.Config
	for _, n := range nodes {
		one, err := relay.ParseSource(n.DSN())
		pgtest.OK(t, err)
		source = append(source, one...)
	}
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", address)
	pgtest.OK(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		standalone.Run(ctx, standalone.Config{Source: source, Log: slog.New(slog.NewTextHandler(harness.Output(t, "tracker"), nil))}, listener)
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// A shape is a way in which a read depends on a table. In its texts, # stands for the number of the subject, and $n for a new
// version. The table t# has the column v, and the read returns its highest value.
type shape struct {
	create, read string
	writes       []string // besides rowWrites
	changes      []string // DDL, besides tableChanges
}

var (
	rowWrites = []string{
		"INSERT INTO t# VALUES ($n)",
		"UPDATE t# SET v = $n WHERE v = (SELECT max(v) FROM t#)",
		"BEGIN; SAVEPOINT a; SAVEPOINT b; INSERT INTO t# VALUES ($n); RELEASE b; SAVEPOINT c; DELETE FROM t#; ROLLBACK TO c; COMMIT",
		"BEGIN; SAVEPOINT a; INSERT INTO t# VALUES ($n); PREPARE TRANSACTION 'p'\nCOMMIT PREPARED 'p'",
		"COPY t# FROM PROGRAM 'echo $n'",
		"INSERT INTO t# VALUES ($n); DELETE FROM t# WHERE v < $n",
	}
	tableChanges = []string{
		"TRUNCATE t#; INSERT INTO t# VALUES ($n)",
		"VACUUM FULL t#\nINSERT INTO t# VALUES ($n)",
		"ALTER TABLE t# ADD w float DEFAULT random(); ALTER TABLE t# DROP w; INSERT INTO t# VALUES ($n)",
	}
	shapes = []shape{
		{create: "CREATE TABLE t# (v int)", read: "t#", changes: []string{"DROP TABLE t#; CREATE TABLE t# AS SELECT $n AS v"}},
		{
			create:  "CREATE TABLE t# (v int) PARTITION BY LIST ((v % 2)); CREATE TABLE t#_0 PARTITION OF t# FOR VALUES IN (0); CREATE TABLE t#_1 PARTITION OF t# DEFAULT",
			read:    "t#",
			changes: []string{"DROP TABLE t#_1; CREATE TABLE t#_1 (v int); ALTER TABLE t# ATTACH PARTITION t#_1 DEFAULT; INSERT INTO t# VALUES ($n)"},
		},
		{create: "CREATE TABLE t# (v int); CREATE TABLE child# () INHERITS (t#)", read: "t#", writes: []string{"INSERT INTO child# VALUES ($n)"}},
		{
			create: "CREATE TABLE t# (v int); CREATE VIEW view# AS TABLE t#", read: "view#",
			changes: []string{"ALTER TABLE t# RENAME TO old#; CREATE TABLE t# AS SELECT $n AS v; CREATE OR REPLACE VIEW view# AS TABLE t#; DROP TABLE old#"},
		},
		{
			create: "CREATE TABLE t# (v int); CREATE TABLE log# (v int); CREATE FUNCTION copy#() RETURNS trigger LANGUAGE plpgsql AS " +
				"'BEGIN INSERT INTO log# VALUES (NEW.v); RETURN NULL; EXCEPTION WHEN OTHERS THEN RAISE; END';" +
				"CREATE TRIGGER copies AFTER INSERT OR UPDATE ON t# FOR EACH ROW EXECUTE FUNCTION copy#()",
			read: "log#",
		},
		{create: "CREATE TABLE t# (v int); CREATE FUNCTION f#() RETURNS TABLE (v int) LANGUAGE plpgsql STABLE AS 'BEGIN RETURN QUERY SELECT t.v FROM t# t; END'", read: "f#()"},
	}
	refreshed = shape{
		create: "CREATE TABLE t# (v int); CREATE MATERIALIZED VIEW m# AS SELECT 1 AS id, max(v) AS v FROM t#; CREATE UNIQUE INDEX ON m# (id)", read: "m#",
		changes: []string{"INSERT INTO t# VALUES ($n); REFRESH MATERIALIZED VIEW m#", "INSERT INTO t# VALUES ($n); REFRESH MATERIALIZED VIEW CONCURRENTLY m#"},
	}
)

// A subject is one shape in the database.
type subject struct {
	shape
	number       int
	query        string
	acknowledged atomic.Int64
}

// A tableScene has another program that changes subjects, and readers that check them.
type tableScene struct {
	t        *testing.T
	random   *rand.Rand
	subjects []*subject // the first one takes most writes, and the last one is refreshed
	last     atomic.Pointer[subject]
	version  int64

	reads, byTable atomic.Int64 // byTable counts the answers of replicas that lacked a commit to another table
}

func newTableScene(t *testing.T, conn *pgx.Conn) *tableScene {
	t.Helper()
	seed := rand.Uint64()
	t.Log("seed", seed)
	s := &tableScene{t: t, random: rand.New(rand.NewPCG(seed, 0))}
	all := append(shapes[:1:1], shapes...)
	for range 3 {
		all = append(all, shapes[s.random.IntN(len(shapes))])
	}
	for i, shape := range append(all, refreshed) {
		one := &subject{shape: shape, number: i}
		one.query = one.text("SELECT coalesce(max(v), 0), pg_is_in_recovery() FROM "+one.read, 0)
		s.subjects = append(s.subjects, one)
		s.execute(conn, one, one.create+"; INSERT INTO t# VALUES (0)")
		one.acknowledged.Store(0)
	}
	return s
}

func (one *subject) text(pattern string, version int64) string {
	return strings.NewReplacer("#", fmt.Sprint(one.number), "$n", fmt.Sprint(version)).Replace(pattern)
}

// execute executes each line of a pattern with a new version.
func (s *tableScene) execute(conn *pgx.Conn, one *subject, pattern string) {
	s.t.Helper()
	s.version++
	for line := range strings.SplitSeq(one.text(pattern, s.version), "\n") {
		harness.PgxExec(s.t, pgtest.Context(s.t), conn, line)
	}
	one.acknowledged.Store(s.version)
	s.last.Store(one)
}

// change makes one random change. DDL is rare, because all reads need it.
func (s *tableScene) change(conn *pgx.Conn) {
	s.t.Helper()
	choose := func(lists ...[]string) string {
		all := slices.Concat(lists...)
		return all[s.random.IntN(len(all))]
	}
	last := len(s.subjects) - 1
	switch one, kind := s.subjects[1+s.random.IntN(last-1)], s.random.IntN(200); {
	case kind == 0:
		s.execute(conn, s.subjects[last], choose(refreshed.changes))
	case kind < 3:
		s.execute(conn, one, choose(tableChanges, one.changes))
	case kind < 60:
		s.execute(conn, one, choose(rowWrites, one.writes))
	default:
		s.execute(conn, s.subjects[0], "UPDATE t# SET v = $n")
	}
}

// read checks one read, in one of the ways to read. Half of the reads are for the last change, which replicas most likely lack.
func (s *tableScene) read(ctx context.Context, db *sql.DB, pool *heliospgx.Pool) {
	one := s.last.Load()
	if rand.N(2) == 0 {
		one = s.subjects[rand.N(len(s.subjects))]
	}
	var got int64
	var onReplica bool
	var err error
	want, recent := one.acknowledged.Load(), s.last.Load() != one
	switch rand.N(4) {
	case 0:
		err = pool.QueryRow(ctx, one.query).Scan(&got, &onReplica)
	case 1:
		var b pgx.Batch
		b.Queue("SELECT 1")
		b.Queue(one.query).QueryRow(func(row pgx.Row) error { return row.Scan(&got, &onReplica) })
		err = pool.SendBatch(ctx, &b).Close()
	case 2:
		err = db.QueryRowContext(helios.WithSessionID(ctx, "reader"), one.query).Scan(&got, &onReplica)
	default:
		err = db.QueryRowContext(ctx, one.query).Scan(&got, &onReplica)
	}
	if err != nil { // in a failover, or beside DDL
		return
	}
	// A function keeps the snapshot of its caller, to which a table is empty that was rewritten meanwhile.
	if rewritten := got == 0 && strings.HasSuffix(one.read, "()"); got < want && !rewritten {
		s.t.Errorf("stale read: %s returned %d, want %d; on a replica: %t", one.query, got, want, onReplica)
	}
	if s.reads.Add(1); onReplica && recent {
		s.byTable.Add(1)
	}
}

// Replicas are so far behind the steady writer that they can answer only by table. The tracker is a little late.
// scripts/test-rules shows that this test fails if the driver does not wait for the tracker, or the tracker ignores subtransactions.
func TestGlobalReadsByTableSeeEveryCommit(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	settings := map[string]string{"max_prepared_transactions": "2", "max_standby_streaming_delay": "-1", "autovacuum": "off"}
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 2, Settings: settings}), t.Context()
	conn := c.Primary().Conn(t)
	s := newTableScene(t, conn)
	for _, n := range c.Replicas() {
		pgtest.OK(t, c.Lag(ctx, n, 40*time.Millisecond))
	}
	address := fmt.Sprint("127.0.0.1:", harness.FreePort(t))
	stop := startTracker(t, c, address)
	late := harness.StartProxy(t, address)
	late.Delay(time.Millisecond)
	db := open(t, c, "consistency=global", "catch_up=0", "pool_max_conns=4", "companion_sslmode=disable", "tracker="+late.Addr())
	pool, err := heliospgx.FromDB(db)
	pgtest.OK(t, err)
	reading, cancel := context.WithCancel(ctx)
	var readers sync.WaitGroup
	defer readers.Wait()
	defer cancel()
	for range 6 {
		readers.Go(func() {
			for wait.For(reading, rand.N(3*time.Millisecond)) == nil {
				s.read(reading, db, pool)
			}
		})
	}
	part := int64(workload(t, "HELIOS_TEST_GLOBAL_READS", globalReads, globalReadsInShort)/3 + 1)
	check := func() {
		t.Helper()
		reads, byTable, waiting := s.reads.Load()+part, s.byTable.Load()+part/5, harness.Within(t, harness.AwaitLimit)
		for !t.Failed() && (s.reads.Load() < reads || s.byTable.Load() < byTable) {
			s.change(conn)
			pgtest.OK(t, wait.For(waiting, 2*time.Millisecond))
		}
	}
	check()

	// The next tracker does not see the beginning of this transaction.
	older := c.Primary().Conn(t)
	harness.PgxExec(t, ctx, older, "CREATE TABLE older (v int)")
	harness.PgxExec(t, ctx, older, "BEGIN; INSERT INTO older VALUES (1); SELECT pg_switch_wal()")
	stop()
	startTracker(t, c, address)
	check()
	harness.Await(t, "a read of the older table on a replica", func() bool {
		s.execute(conn, s.subjects[0], "UPDATE t# SET v = $n")
		return harness.Value[bool](t, ctx, db, "SELECT pg_is_in_recovery() FROM (SELECT count(*) FROM older) o")
	})
	harness.PgxExec(t, ctx, older, "COMMIT")
	if got := harness.Value[int](t, ctx, db, "SELECT count(*) FROM older"); got != 1 {
		t.Error("a read has missed the commit of a transaction that is older than the tracker")
	}

	pgtest.OK(t, c.WaitCaughtUp(ctx))
	promoted, err := c.Failover(ctx)
	pgtest.OK(t, err)
	conn = promoted.Conn(t)
	harness.PgxExec(t, ctx, conn, "CHECKPOINT")
	check()
	t.Logf("FIGURES %d reads, %d of them on a replica beside a newer commit", s.reads.Load(), s.byTable.Load())
}

// A copy of the cluster has the same system identifier and timeline.
func TestATrackerOfAnotherServerCostsOnlyOffload(t *testing.T) {
	tier.CI(t)
	for name, foreign := range map[string]bool{"another cluster": true, "a copy": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, other, ctx := pgtest.New(t, pgtest.Options{Replicas: 1}), pgtest.New(t, pgtest.Options{Foreign: foreign}), pgtest.Context(t)
			conn := c.Primary().Conn(t)
			harness.PgxExec(t, ctx, conn, "CREATE TABLE counter AS SELECT 0 AS n")
			pgtest.OK(t, c.WaitCaughtUp(ctx))
			pgtest.OK(t, other.Primary().Exec(ctx, "CREATE TABLE ahead AS SELECT generate_series(1, 20000)"))
			address := fmt.Sprint("127.0.0.1:", harness.FreePort(t))
			startTracker(t, other, address)
			pgtest.OK(t, c.Lag(ctx, c.Nodes[1], 50*time.Millisecond))
			db := open(t, c, "consistency=global", "companion_sslmode=disable", "tracker="+address)
			for n := 1; n < 100; n++ {
				harness.PgxExec(t, ctx, conn, "UPDATE counter SET n = $1", n)
				if got := harness.Value[int](t, ctx, db, "SELECT n FROM counter"); got != n {
					t.Fatalf("the counter is %d, want %d", got, n)
				}
				pgtest.OK(t, wait.For(ctx, 5*time.Millisecond))
			}
		})
	}
}
