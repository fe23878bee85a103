package companion_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/integration_test/internal/histcheck"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/server"
	"github.com/heliosdb/helios/server/config"
	"github.com/heliosdb/helios/topology"
)

// companionFlags names the environment variable that makes this test binary run as a companion. Its
// value is the companion's flags as a JSON array.
const companionFlags = "HELIOS_TEST_COMPANION"

// runCompanion runs a companion until it is stopped, and returns the exit code.
func runCompanion(flags string) int {
	if err := companionUntilSignal(flags); err != nil {
		fmt.Fprintln(os.Stderr, "companion:", err)
		return 1
	}
	return 0
}

func companionUntilSignal(flags string) error {
	var args []string
	if err := json.Unmarshal([]byte(flags), &args); err != nil {
		return err
	}
	fs := flag.NewFlagSet("companion", flag.ContinueOnError)
	loader := config.Register(fs)
	if err := fs.Parse(args); err != nil {
		return err
	}
	effective, err := loader.Load(os.Environ())
	if err != nil {
		return err
	}
	log := slog.New(withKillPoint(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: effective.Config.LogLevel})))
	ctx, stop := server.NotifyContext(context.Background())
	defer stop()
	return server.Run(ctx, effective.Config, log)
}

// companionCommand returns the command that starts a companion.
func companionCommand(args ...string) *exec.Cmd {
	if program := companions.Program(); program != "" {
		return exec.Command(program, append([]string{"server"}, args...)...)
	}
	flags, err := json.Marshal(args)
	if err != nil {
		panic(err)
	}
	cmd := exec.Command(thisProgram()) // without a context, because companions.Node ends the process
	cmd.Env = append(os.Environ(), companionFlags+"="+string(flags))
	if testing.Short() { // with one thread, companions need a sixth less processor time
		cmd.Env = append(cmd.Env, "GOMAXPROCS=1")
	}
	return cmd
}

// startCompanions starts a cluster with a companion beside each server, and stops it at the end of
// the test.
func startCompanions(t testing.TB, o companions.Options) *companions.Cluster {
	t.Helper()
	harness.PostgresPrograms(t)
	secure, err := pgtest.TLSWanted()
	pgtest.OK(t, err)
	if secure && o.TLS == nil {
		o = overTLS(t, o)
	}
	if o.Command == nil {
		o.Command = companionCommand
	}
	if o.Output == nil {
		o.Output = func(node string) io.Writer { return harness.Output(t, node) }
	}
	ctx, cancel := context.WithTimeoutCause(t.Context(), harness.AwaitLimit, fmt.Errorf("the cluster was not ready within %v", harness.AwaitLimit))
	defer cancel()
	c, err := companions.Start(ctx, o)
	pgtest.OK(t, err)
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Errorf("Close of the companions: %v", err)
		}
	})
	return c
}

// awaitBulletin returns the first bulletin of any companion that fulfils the condition.
func awaitBulletin(t testing.TB, c *companions.Cluster, what string, ok companions.Condition) *topology.Bulletin {
	t.Helper()
	b, err := c.Await(pgtest.Context(t), what, ok)
	pgtest.OK(t, err)
	return b
}

// primaryOf returns the primary.
func primaryOf(t testing.TB, c *companions.Cluster) *companions.Node {
	t.Helper()
	b := awaitBulletin(t, c, "there is a primary", companions.NewPrimary(""))
	return c.Node(b.Primary)
}

// ledgerWriters write rows through the driver every few milliseconds, and record the results in a
// ledger.
type ledgerWriters struct {
	t         testing.TB
	c         *companions.Cluster
	db        *sql.DB
	ledger    *histcheck.Ledger
	primaries primaryHistory

	risked   int  // writes that may not have reached a standby when machines were lost
	tolerant bool // true if writes may fail

	stop    context.CancelFunc
	running sync.WaitGroup

	mu       sync.Mutex
	errs     map[string]int // guarded by mu; errors that the application received, other than unknown outcomes
	unknowns map[string]int // guarded by mu; texts of ErrOutcomeUnknown
}

// insertRowSQL inserts a row and returns the timeline on which it was written.
const insertRowSQL = "INSERT INTO ledger (id) VALUES ($1) RETURNING ('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int8"

// startLedgerWriters starts writers that share one handle and together write a row every 5 ms. The
// strings in params are added to the handle's DSN.
func startLedgerWriters(t testing.TB, c *companions.Cluster, writers int, params ...string) *ledgerWriters {
	t.Helper()
	return startPacedWriters(t, c, writers, 5*time.Millisecond, params...)
}

// startPacedWriters is like startLedgerWriters, with another time between two rows.
func startPacedWriters(t testing.TB, c *companions.Cluster, writers int, every time.Duration, params ...string) *ledgerWriters {
	t.Helper()
	db, err := helios.Open(strings.Join(append([]string{c.DSN()}, params...), "&"), helios.WithDialFunc(c.Dial))
	pgtest.OK(t, err)
	k := &ledgerWriters{t: t, c: c, db: db, ledger: histcheck.NewLedger(), errs: map[string]int{}, unknowns: map[string]int{}}
	harness.Exec(t, pgtest.Context(t), db, "CREATE TABLE ledger (id bigint PRIMARY KEY)")
	k.awaitLedger()
	ctx, stop := context.WithCancel(context.Background())
	k.stop = stop
	k.primaries.byEpoch = map[uint64]map[string]bool{}
	for _, n := range c.Nodes {
		k.primaries.listen(ctx, t, n)
	}
	for range writers {
		k.running.Go(func() { k.work(ctx, time.Duration(writers)*every) })
	}
	t.Cleanup(func() {
		k.stopWriters()
		db.Close()
	})
	k.await(20)
	return k
}

// awaitLedger returns when every node has the table. A node without the table could not take the
// writes after a promotion.
func (k *ledgerWriters) awaitLedger() {
	k.t.Helper()
	began := time.Now()
	for _, n := range k.c.Nodes {
		if n.Postgres == "" {
			continue
		}
		conn := connectTo(k.t, n)
		harness.Await(k.t, n.Name+" to have the table ledger", func() bool {
			return harness.PgxValue[bool](k.t, pgtest.Context(k.t), conn, "SELECT to_regclass('ledger') IS NOT NULL")
		})
		conn.Close(context.Background())
	}
	k.t.Logf("FIGURES all nodes had the table after %v", time.Since(began))
}

// work() writes until ctx ends.
func (k *ledgerWriters) work(ctx context.Context, every time.Duration) {
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			k.write()
		}
	}
}

// write writes one row and records the result.
func (k *ledgerWriters) write() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	id := k.ledger.Begin()
	var timeline uint64
	err := k.db.QueryRowContext(ctx, insertRowSQL, id).Scan(&timeline)
	if err == nil {
		k.ledger.End(id, histcheck.Acknowledged, timeline)
		return
	}
	k.ledger.End(id, histcheck.Unknown, 0)
	saw := k.errs
	if errors.Is(err, helios.ErrOutcomeUnknown) {
		saw = k.unknowns
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	saw[err.Error()]++
}

// await returns when n more writes were acknowledged.
func (k *ledgerWriters) await(n int) {
	k.t.Helper()
	want := k.ledger.Acks() + n
	defer func() {
		if k.t.Failed() {
			k.diagnose()
		}
	}()
	harness.Await(k.t, fmt.Sprintf("%d more writes to be acknowledged", n), func() bool { return k.ledger.Acks() >= want })
}

// diagnose logs the driver's view of the nodes, the errors of the application, and what the
// sessions of each node wait for.
func (k *ledgerWriters) diagnose() {
	k.t.Helper()
	harness.ListNodes(k.t, harness.ClusterOf(k.t, k.db))
	k.t.Logf("errors of the application: %v; %+v", k.errors(), k.db.Stats())
	for _, n := range k.c.Nodes {
		if n.Postgres == "" {
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		conn, err := reach(ctx, n)
		var text string
		if err == nil {
			err = conn.QueryRow(ctx, `SELECT json_build_object('replica', pg_is_in_recovery(), 'sessions', (SELECT json_agg(json_build_object(
				'application', application_name, 'state', state, 'waits', wait_event, 'since', clock_timestamp() - state_change, 'query', left(query, 80)))
				FROM pg_stat_activity WHERE backend_type IN ('client backend', 'walsender', 'walreceiver', 'startup')))::text`).Scan(&text)
			conn.Close(ctx)
		}
		cancel()
		k.t.Logf("%s: %s %v", n.Name, text, err)
	}
}

// stopWriters stops the writers, and returns when the writes they have begun have ended.
func (k *ledgerWriters) stopWriters() {
	k.stop()
	k.running.Wait()
	k.primaries.running.Wait()
}

// errors returns the errors that the application received, other than unknown outcomes.
func (k *ledgerWriters) errors() map[string]int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.errs
}

// onItsWay is the longest time until a primary on a busy machine has sent new WAL to its standbys.
const onItsWay = time.Second

// risk must be called right before a machine is lost. It counts the writes that may not have
// reached a standby and can be lost in async mode.
func (k *ledgerWriters) risk() { k.risked += k.ledger.Since(time.Now().Add(-onItsWay)) }

// audit stops the writers, waits until the cluster is healthy, and compares the ledger with every
// node. The parameter lost is the number of acknowledged writes that may be missing. If lost is not
// 0, the writes that [ledgerWriters.risk] has counted may be missing too. The test fails if an
// epoch had two primaries or the application received an error.
func (k *ledgerWriters) audit(lost int) histcheck.Verdict {
	k.t.Helper()
	k.stopWriters()
	b := awaitBulletin(k.t, k.c, "the cluster has healed", companions.Healthy(len(k.c.Nodes)))
	verdict := k.ledger.Judge(k.idsOn(k.c.Node(b.Primary)))
	k.t.Log("FIGURES", verdict)
	for text, n := range k.unknowns { // all writers have stopped: no lock needed
		k.t.Logf("%d unknown outcomes: %s", n, text)
	}
	if lost > 0 {
		lost += k.risked
	}
	if err := verdict.Err(lost); err != nil {
		k.t.Error(err)
	}
	k.awaitSame(k.c.Node(b.Primary))
	k.noSlotHoldsWAL(k.c.Node(b.Primary))
	k.primaries.compare(k.t, k.c)
	for text, n := range k.errors() {
		if !k.tolerant {
			k.t.Errorf("%d writes of the application failed: %s", n, text)
		}
	}
	return verdict
}

// auditExactly is like audit, but no write may be missing or have an unknown outcome.
func (k *ledgerWriters) auditExactly() {
	k.t.Helper()
	if verdict := k.audit(0); verdict.Unknown > 0 {
		k.t.Errorf("the outcome of %d writes is unknown, want none", verdict.Unknown)
	}
}

// idsOn returns the ids of the rows on a node.
func (k *ledgerWriters) idsOn(n *companions.Node) []int64 {
	k.t.Helper()
	conn := connectTo(k.t, n)
	defer conn.Close(context.Background())
	rows, err := conn.Query(pgtest.Context(k.t), "SELECT id FROM ledger")
	pgtest.OK(k.t, err)
	ids, err := pgx.CollectRows(rows, pgx.RowTo[int64])
	pgtest.OK(k.t, err)
	return ids
}

// awaitSame returns when all nodes have the same rows as the primary.
func (k *ledgerWriters) awaitSame(primary *companions.Node) {
	k.t.Helper()
	const sum = "SELECT count(*)::text || ' rows, ' || coalesce(sum(hashtextextended(id::text, 0)), 0)::text FROM ledger"
	want := queryOn[string](k.t, primary, sum)
	for _, n := range k.c.Nodes {
		if n != primary && n.Postgres != "" {
			harness.Await(k.t, n.Name+" to have the rows of "+primary.Name, func() bool { return queryOn[string](k.t, n, sum) == want })
		}
	}
}

// noSlotHoldsWAL fails the test if a replication slot of the primary stays inactive.
func (k *ledgerWriters) noSlotHoldsWAL(primary *companions.Node) {
	k.t.Helper()
	conn := connectTo(k.t, primary)
	defer conn.Close(context.Background())
	pgtest.OK(k.t, harness.Poll(pgtest.Context(k.t), 50*time.Millisecond, func() error {
		var slots string
		err := conn.QueryRow(pgtest.Context(k.t), "SELECT coalesce(string_agg(slot_name, ' '), '') FROM pg_replication_slots WHERE NOT active").Scan(&slots)
		if err == nil && slots != "" {
			err = fmt.Errorf("inactive slots hold WAL on %s: %s", primary.Name, slots)
		}
		return err
	}))
}

// connectTo opens a connection to a node without the driver. It waits until the server has started.
func connectTo(t testing.TB, n *companions.Node) *pgx.Conn {
	t.Helper()
	var conn *pgx.Conn
	harness.Await(t, n.Name+" to take connections", func() bool {
		var err error
		conn, err = reach(pgtest.Context(t), n)
		if harness.SQLState(err) == "57P03" {
			return false // "the database system is starting up"
		}
		pgtest.OK(t, err)
		return true
	})
	return conn
}

// reach opens a connection to a node without the driver. It does not wait for the server.
func reach(ctx context.Context, n *companions.Node) (*pgx.Conn, error) {
	cfg, err := pgx.ParseConfig(fmt.Sprintf("postgres://%s@%s/postgres?sslmode=disable", pgctl.Superuser, n.Postgres))
	if err != nil {
		return nil, err
	}
	cfg.DialFunc = n.Dial
	return pgx.ConnectConfig(ctx, cfg)
}

// execOn executes statements on a node. It repeats a write that is refused, because a new primary may refuse
// writes until its companion has a lease.
func execOn(t testing.TB, n *companions.Node, statements ...string) {
	t.Helper()
	conn := connectTo(t, n)
	defer conn.Close(context.Background())
	for _, sql := range statements {
		harness.Await(t, n.Name+" to accept "+sql, func() bool {
			_, err := conn.Exec(pgtest.Context(t), sql)
			if err != nil && harness.SQLState(err) != "25006" {
				t.Fatalf("%s: %s: %v", n.Name, sql, err)
			}
			return err == nil
		})
	}
}

// queryOn returns the single value of a query on a node that must succeed.
func queryOn[T any](t testing.TB, n *companions.Node, sql string, args ...any) T {
	t.Helper()
	conn := connectTo(t, n)
	defer conn.Close(context.Background())
	return harness.PgxValue[T](t, pgtest.Context(t), conn, sql, args...)
}

// valueOn returns the result of a query on a node, or the error as text.
func valueOn(t testing.TB, n *companions.Node, sql string) (value string) {
	t.Helper()
	conn, err := reach(pgtest.Context(t), n)
	if err == nil {
		defer conn.Close(context.Background())
		err = conn.QueryRow(pgtest.Context(t), sql).Scan(&value)
	}
	if err != nil {
		return err.Error()
	}
	return value
}

// othersThan returns the nodes except one.
func othersThan(c *companions.Cluster, n *companions.Node) []*companions.Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(other *companions.Node) bool { return other == n })
}

// onEach applies a method to the nodes, one after the other.
func onEach(t testing.TB, nodes []*companions.Node, do func(*companions.Node) error) {
	t.Helper()
	for _, n := range nodes {
		pgtest.OK(t, do(n))
	}
}

// companionAddrs returns the addresses of the nodes' companions.
func companionAddrs(nodes []*companions.Node) (addrs []string) {
	for _, n := range nodes {
		addrs = append(addrs, n.Companion)
	}
	return addrs
}

const (
	semisyncFlag = "--replication_mode=semisync"
	noSync       = "--nosync"
)
