package driver_test

import (
	"context"
	"database/sql"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// shortSoak is the duration of the soak test if HELIOS_SOAK does not set another one, such as 10m.
const shortSoak = 20 * time.Second

// soak is a cluster that runs for a long time with its clients.
type soak struct {
	*pgtest.Cluster
	db      *sql.DB
	known   *helios.Cluster
	voters  []*pgtest.Node // nodes that may become the primary; the last node is removed and added repeatedly
	results *soakResults
	gauges  gauges
}

// A cluster runs for a long time with clients of all kinds. The primary changes repeatedly by a
// crash, a hang and a switchover. The network of replicas fails, and one replica is removed and
// added repeatedly. No acknowledged write is lost, no call is executed twice, no read is older than
// what its session has seen, and the driver's resource use does not grow.
func TestSoak(t *testing.T) {
	tier.Nightly(t)
	life := shortSoak
	if text := os.Getenv("HELIOS_SOAK"); text != "" {
		var err error
		life, err = time.ParseDuration(text)
		pgtest.OK(t, err)
	}
	s := startSoak(t)
	until, end := context.WithTimeout(t.Context(), life)
	defer end()
	var running sync.WaitGroup
	s.startClients(until, &running)
	running.Go(func() { s.flap(t, until) })
	running.Go(func() { s.removeAndAddNode(t, until) })
	running.Go(func() { s.gauges.run(until, life/30) })

	ways := []struct {
		name string
		do   func(testing.TB) *pgtest.Node
	}{{"crash", s.crash}, {"hang", s.hang}, {"fence", s.fence}}
	period := min(time.Minute, life/time.Duration(len(ways)+1))
	for turn := 0; s.lives(until, period); turn++ {
		way := ways[turn%len(ways)]
		s.results.audit(t, s.Primary(), time.Now().Add(-30*time.Second))
		old := way.do(t)
		s.results.promoted(t, way.name)
		s.heal(t, old)
	}
	running.Wait()
	for _, n := range s.Nodes {
		pgtest.OK(t, n.Proxy.Heal())
	}
	s.results.audit(t, s.Primary(), time.Now())
	s.results.report(t, life, s.known.Stats())
	s.gauges.flat(t, life >= settled)
	if t.Failed() {
		harness.ListNodes(t, s.known)
	}
}

// startSoak starts the cluster. Each commit waits until another node has it, so a lost write would
// be the driver's fault.
func startSoak(t *testing.T) *soak {
	t.Helper()
	c := pgtest.New(t, pgtest.Options{Replicas: 3, Proxied: true, Settings: map[string]string{
		"synchronous_standby_names": "ANY 1 (n1, n2, n3)",
		"max_connections":           "200",
	}})
	pgtest.OK(t, c.Primary().Exec(pgtest.Context(t), "CREATE TABLE ledger (id bigint, writer text)"))
	pgtest.OK(t, c.Primary().Exec(pgtest.Context(t), "CREATE INDEX ON ledger (id)"))
	harness.CommitsWait(t, c.Primary())
	db := open(t, c, "probe_interval=200ms", "probe_timeout=500ms", "failover_wait=40s")
	return &soak{Cluster: c, db: db, known: harness.ClusterOf(t, db), voters: c.Nodes[:3], results: newSoakResults()}
}

// lives() waits for half a period. It returns false when the rest of the test is too short for
// another change of the primary.
func (s *soak) lives(until context.Context, period time.Duration) bool {
	deadline, _ := until.Deadline()
	if time.Until(deadline) < period*3/2 {
		return false
	}
	select {
	case <-time.After(period / 2):
		return true
	case <-until.Done():
		return false
	}
}

// best returns the voter with the most WAL. It ignores the primary.
func (s *soak) best(t testing.TB) *pgtest.Node {
	t.Helper()
	ctx := pgtest.Context(t)
	var best *pgtest.Node
	for _, n := range s.voters {
		if n == s.Primary() {
			continue
		}
		if best == nil || harness.WrittenOn(ctx, t, best) < harness.WrittenOn(ctx, t, n) {
			best = n
		}
	}
	return best
}

// takeOver promotes the best voter and returns the old primary.
func (s *soak) takeOver(t testing.TB) *pgtest.Node {
	t.Helper()
	ctx := pgtest.Context(t)
	old, next := s.Primary(), s.best(t)
	pgtest.OK(t, s.Promote(ctx, next))
	pgtest.OK(t, s.Follow(ctx, next))
	return old
}

// crash kills the primary and promotes another node.
func (s *soak) crash(t testing.TB) *pgtest.Node {
	t.Helper()
	pgtest.OK(t, s.Kill(s.Primary()))
	return s.takeOver(t)
}

// hang freezes the primary, promotes another node and thaws the old primary.
func (s *soak) hang(t testing.TB) *pgtest.Node {
	t.Helper()
	pgtest.OK(t, s.Freeze(s.Primary()))
	old := s.takeOver(t)
	s.results.awaitWrites(t, 20)
	pgtest.OK(t, s.Thaw(old))
	harness.Await(t, "the old primary to be refused", func() bool { return statusOf(s.known, old).State == "refused" })
	return old
}

// fence makes a switchover.
func (s *soak) fence(t testing.TB) *pgtest.Node {
	t.Helper()
	ctx := pgtest.Context(t)
	pgtest.OK(t, s.Fence(ctx, s.Primary()))
	pgtest.OK(t, s.Primary().Await(ctx, "SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_xid IS NOT NULL)"))
	pgtest.OK(t, s.WaitCaughtUp(ctx))
	return s.takeOver(t)
}

// heal makes the old primary a replica. It also repairs other nodes with WAL that the new primary
// does not have. It returns when all replicas have caught up.
func (s *soak) heal(t testing.TB, old *pgtest.Node) {
	t.Helper()
	s.results.awaitWrites(t, 20)
	for _, n := range s.Replicas() {
		if n == old || s.strayed(t, n) {
			pgtest.OK(t, s.Rejoin(pgtest.Context(t), n))
		}
	}
	pgtest.OK(t, s.WaitCaughtUp(pgtest.Context(t)))
}

// strayed reports whether a replica has WAL past the fork, so that it cannot follow the new
// primary. This happens if a voter received more WAL after takeOver had chosen the best voter. It
// can also happen to the last node, which is not a voter.
func (s *soak) strayed(t testing.TB, n *pgtest.Node) (strayed bool) {
	t.Helper()
	ctx := pgtest.Context(t)
	pgtest.OK(t, s.Primary().Await(ctx, "SELECT EXISTS (SELECT FROM pg_stat_replication WHERE application_name = $1)", n.Name))
	fork, err := s.Primary().ReplayLSN(ctx)
	pgtest.OK(t, err)
	timeline := harness.ValueOf[int](t, ctx, s.Primary(), "SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int")
	conn := n.Conn(t)
	harness.Await(t, n.Name+" to follow the new primary, or to be past the fork", func() bool {
		var follows bool
		pgtest.OK(t, conn.QueryRow(ctx, `SELECT coalesce(max(received_tli), 0) = $1,
			greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) > $2::text::pg_lsn
			FROM pg_stat_wal_receiver`, timeline, fork.String()).Scan(&follows, &strayed))
		strayed = strayed && !follows
		return follows || strayed
	})
	return strayed
}

// flap disturbs the network of a random replica, again and again.
func (s *soak) flap(t testing.TB, until context.Context) {
	t.Helper()
	tick := time.NewTicker(300 * time.Millisecond)
	defer tick.Stop()
	for {
		replicas := s.Replicas()
		proxy := replicas[rand.IntN(len(replicas))].Proxy
		switch rand.IntN(4) {
		case 0:
			proxy.Refuse()
			proxy.Cut()
		case 1:
			proxy.Reset()
		case 2:
			proxy.BlackHole()
		case 3:
			proxy.CutAfter(rand.Int64N(10_000))
		}
		for range 3 { // the network works two thirds of the time
			select {
			case <-tick.C:
				if err := proxy.Heal(); err != nil {
					t.Error(err)
				}
			case <-until.Done():
				return
			}
		}
	}
}

// removeAndAddNode removes the last node from the driver's cluster and adds it again, repeatedly.
func (s *soak) removeAndAddNode(t testing.TB, until context.Context) {
	t.Helper()
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	name := s.Nodes[len(s.Nodes)-1].Addr()
	for out := false; ; out = !out {
		select {
		case <-tick.C:
		case <-until.Done():
			return
		}
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		move := s.known.RemoveReplica
		if out {
			move = s.known.AddReplica
		}
		err := move(ctx, name)
		cancel()
		if err != nil {
			t.Errorf("removing or adding the last node: %v", err)
		}
	}
}
