package companion_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/topology"
)

// A slotCluster has wal_level = logical, a port for consumers, and the table events.
type slotCluster struct {
	*companions.Cluster
	t        *testing.T
	conninfo string           // for consumers
	log      *harness.LogText // of all companions
}

func startSlotCluster(t *testing.T, nodes int, flags ...string) *slotCluster {
	t.Helper()
	var ports []string
	log := new(harness.LogText)
	output := func(node string) io.Writer { return io.MultiWriter(log, harness.Output(t, node)) }
	c := startDecoding(t, companions.Options{Nodes: nodes, Flags: flags, Output: output, Place: func(n *companions.Node) error {
		ports = append(ports, fmt.Sprint(harness.FreePort(t)))
		n.Flags = append(n.Flags, "--logical_listen="+net.JoinHostPort("127.0.0.1", ports[len(ports)-1]))
		return nil
	}})
	for _, n := range c.Nodes {
		rules := filepath.Join(n.Dir, "pg_hba.conf")
		pgtest.OK(t, pgctl.WriteFile(rules, "host all consumer 127.0.0.2/32 scram-sha-256\n"+string(must.ReadFile(t, rules))))
		execOn(t, n, "SELECT pg_reload_conf()")
	}
	execOn(t, primaryOf(t, c), "SET password_encryption = 'scram-sha-256'; CREATE USER consumer REPLICATION PASSWORD 'secret'",
		"CREATE TABLE events (id int PRIMARY KEY)", "GRANT SELECT ON events TO consumer", "CREATE PUBLICATION events FOR TABLE events")
	hosts := strings.Repeat(",127.0.0.1", nodes)[1:]
	return &slotCluster{c, t, fmt.Sprintf("host=%s port=%s user=consumer password=secret dbname=postgres connect_timeout=5", hosts, strings.Join(ports, ",")), log}
}

func (c *slotCluster) primary() *companions.Node { return primaryOf(c.t, c.Cluster) }

func (c *slotCluster) createSlot(name, plugin string) {
	c.t.Helper()
	declaration := ""
	if harness.Major >= 17 {
		declaration = ", failover => true"
	}
	execOn(c.t, c.primary(), fmt.Sprintf("SELECT pg_create_logical_replication_slot('%s', '%s'%s)", name, plugin, declaration))
}

// awaitCopies waits until all nodes are healthy, and each replica would keep the slots. A checkpoint lets slots move on, which
// PostgreSQL 17 needs for a new copy. Older versions need a restart, which the companions would order only for an older slot.
func (c *slotCluster) awaitCopies(slots int) {
	c.t.Helper()
	awaitBulletin(c.t, c.Cluster, "all nodes are healthy", companions.Healthy(len(c.Nodes)))
	primary, healthy := c.primary(), companions.Healthy(len(c.Nodes))
	harness.Await(c.t, "copies of the slots on all replicas", func() bool {
		if harness.Major >= 17 {
			valueOn(c.t, primary, "SELECT pg_log_standby_snapshot()::text")
		}
		b, err := primary.Bulletin(c.t.Context())
		if err != nil || !healthy(b) {
			return false
		}
		for _, n := range b.Nodes {
			if slices.ContainsFunc(n.Problems, func(p topology.Problem) bool { return strings.Contains(p.Fix, "needs a restart") }) {
				c.restart(n.Name)
				return false
			}
		}
		found := reportedIn(b, primary).Slots
		return len(found) == slots && !slices.ContainsFunc(found, func(s topology.Slot) bool { return len(s.Copies) < len(c.Nodes)-1 })
	})
}

// restart restarts a replica, unless the order is refused.
func (c *slotCluster) restart(node string) {
	c.t.Helper()
	ctx, operator := pgtest.Context(c.t), operator(c.t, c.Nodes...)
	if _, err := operator.Restart(ctx, api.Restart{Node: node, Force: true}); err != nil {
		c.t.Log("the restart is refused:", err)
		return
	}
	harness.Await(c.t, "the restart of "+node, func() bool {
		o, err := operator.Cluster(ctx)
		return err == nil && !o.Restart.Running()
	})
}

// consumers are a subscriber and pg_recvlogical, beside a writer.
type consumers struct {
	*slotCluster
	subscriber *pgtest.Node
	received   string // the file of pg_recvlogical
	written    atomic.Int64
	writing    sync.Mutex // held while the writer writes
	stopFile   func()
}

// repeat calls step in the background, until stop is called or the test ends.
func repeat(t *testing.T, pause time.Duration, step func(context.Context)) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for ; ctx.Err() == nil; wait.For(ctx, pause) {
			step(ctx)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return stop
}

func startConsumers(c *slotCluster) *consumers {
	c.t.Helper()
	return startPacedConsumers(c, tier.Size(25*time.Millisecond, 8*time.Millisecond))
}

// startPacedConsumers is like startConsumers, with another time between two rows.
func startPacedConsumers(c *slotCluster, every time.Duration) *consumers {
	t := c.t
	t.Helper()
	s := &consumers{slotCluster: c, received: filepath.Join(t.TempDir(), "received")}
	s.subscriber = pgtest.New(t, pgtest.Options{Settings: map[string]string{"wal_retrieve_retry_interval": "200ms", "wal_receiver_status_interval": "1s"}}).Primary()
	c.createSlot("events", "pgoutput")
	c.createSlot("file", "test_decoding")
	s.onSubscriber("CREATE TABLE events (id int PRIMARY KEY)")
	s.onSubscriber("CREATE SUBSCRIPTION events CONNECTION '" + c.conninfo + "' PUBLICATION events WITH (create_slot = false, copy_data = false, enabled = false)")
	s.resume()
	var hosts []string
	for _, n := range c.Nodes {
		hosts = append(hosts, n.Postgres)
	}
	var conn *pgx.Conn
	t.Cleanup(func() {
		if conn != nil {
			conn.Close(context.Background())
		}
	})
	repeat(t, every, func(ctx context.Context) {
		s.writing.Lock()
		defer s.writing.Unlock()
		if conn == nil || conn.IsClosed() {
			conn, _ = pgx.Connect(ctx, fmt.Sprintf("postgres://%s@%s/postgres?target_session_attrs=read-write", pgctl.Superuser, strings.Join(hosts, ",")))
			wait.For(ctx, 50*time.Millisecond)
		} else if _, err := conn.Exec(ctx, "INSERT INTO events VALUES ($1)", s.written.Add(1)); err != nil {
			conn.Close(ctx)
		}
	})
	return s
}

func (s *consumers) onSubscriber(sql string) {
	pgtest.OK(s.t, s.subscriber.Exec(pgtest.Context(s.t), sql))
}

func (s *consumers) resume() {
	s.onSubscriber("ALTER SUBSCRIPTION events ENABLE")
	program := filepath.Join(harness.PostgresPrograms(s.t).Dir, "pg_recvlogical")
	s.stopFile = repeat(s.t, 200*time.Millisecond, func(ctx context.Context) {
		out, err := exec.CommandContext(ctx, program, "-d", s.conninfo, "-S", "file", "--start", "--no-loop", "-F", "1", "-s", "1", "-f", s.received).CombinedOutput()
		fmt.Fprintf(harness.Output(s.t, "pg_recvlogical"), "%v: %s\n", err, out)
	})
}

func (s *consumers) stop() {
	s.onSubscriber("ALTER SUBSCRIPTION events DISABLE")
	s.stopFile()
}

// changeCatalog leaves rows of the catalog that only an old position of a slot needs, and then removes them.
func (s *consumers) changeCatalog() {
	s.t.Helper()
	execOn(s.t, s.primary(), "CREATE TABLE brief AS SELECT 1 AS n", "DROP TABLE brief", "ALTER TABLE events ADD note text; ALTER TABLE events DROP note",
		"VACUUM FULL pg_class", "CHECKPOINT", "VACUUM pg_class, pg_attribute")
}

var receivedRow = regexp.MustCompile(`table public\.events: INSERT: id\[integer\]:(\d+)\n`)

// check waits for new rows. Then both consumers must have exactly the rows of the primary.
func (s *consumers) check(when string) {
	t := s.t
	t.Helper()
	const all = "SELECT array_agg(id ORDER BY id) FROM events"
	primary, before := s.primary(), s.written.Load()
	harness.Await(t, "new rows "+when, func() bool {
		return valueOn(t, primary, fmt.Sprintf("SELECT (max(id) > %d + 10)::text FROM events", before)) == "true"
	})
	s.writing.Lock()
	defer s.writing.Unlock()
	want := queryOn[[]int](t, primary, all)
	inFile := func() (ids []int) {
		text, _ := os.ReadFile(s.received)
		for _, m := range receivedRow.FindAllSubmatch(text, -1) {
			id, _ := strconv.Atoi(string(m[1]))
			ids = append(ids, id)
		}
		slices.Sort(ids)
		return slices.Compact(ids)
	}
	for name, rows := range map[string]func() []int{
		"pg_recvlogical": inFile, "the subscriber": func() []int { return harness.ValueOf[[]int](t, pgtest.Context(t), s.subscriber, all) },
	} {
		var got []int
		harness.Await(t, name+" to have the last row "+when, func() bool {
			got = rows()
			return slices.Contains(got, want[len(want)-1])
		})
		if !slices.Equal(got, want) {
			t.Fatalf("%s, %s has %d rows, and the primary %d", when, name, len(got), len(want))
		}
	}
}

// A primaryChange ends the role of the primary. It may leave the old one stopped.
type primaryChange func(*testing.T, *companions.Cluster, *companions.Node)

var primaryChanges = map[string]primaryChange{
	"crash":  func(t *testing.T, _ *companions.Cluster, n *companions.Node) { t.Helper(); pgtest.OK(t, n.Kill()) },
	"reboot": func(t *testing.T, _ *companions.Cluster, n *companions.Node) { t.Helper(); pgtest.OK(t, n.Halt()) },
	"switchover": func(t *testing.T, c *companions.Cluster, _ *companions.Node) {
		t.Helper()
		awaitSwitchover(t, c, standbyOf(t, c))
	},
}

// survive changes the primary in a way, while the consumers run or are stopped.
func (s *consumers) survive(way string, stopped bool) {
	s.t.Helper()
	for _, n := range s.Nodes {
		if !n.Running() {
			pgtest.OK(s.t, n.Start())
		}
	}
	s.awaitCopies(2)
	if stopped {
		s.stop()
	}
	s.changeCatalog()
	old := s.primary()
	primaryChanges[way](s.t, s.Cluster, old)
	awaitBulletin(s.t, s.Cluster, "a new primary", companions.NewPrimary(old.Name))
	if stopped {
		s.changeCatalog()
		s.resume()
	}
	s.check(fmt.Sprintf("after a %s (consumers stopped: %t)", way, stopped))
}

// The cluster is async, so a crash loses commits. The consumers must not have these.
func TestConsumersMissNoChangeInAFailover(t *testing.T) {
	tier.CI(t)
	startConsumers(startSlotCluster(t, 3, "--max_failover_lag=0")).survive("crash", false)
}

func TestStoppedConsumersMissNoChangeInASwitchover(t *testing.T) {
	tier.CI(t)
	startConsumers(startSlotCluster(t, 2)).survive("switchover", true)
}

func TestConsumersMissNoChangeInManyChangesOfThePrimary(t *testing.T) {
	tier.Nightly(t)
	s := startConsumers(startSlotCluster(t, 3, "--max_failover_lag=0"))
	for round := range 10 {
		s.survive("switchover", round%4 == 1)
		s.survive("crash", round%4 == 2)
	}
	s.survive("reboot", false)
	s.survive("reboot", true)
	t.Logf("FIGURES %d rows", s.written.Load())
}
