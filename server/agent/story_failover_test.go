package agent

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/relay/walfile"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

// fence closes the epoch at the leader and returns the next one.
func (m *cluster) fence() (epoch failover.Epoch) {
	m.change(func(as *failover.Assignment) {
		as.Epoch++
		epoch = as.Epoch
		as.Phase, as.Primary = failover.PhaseFenced, failover.Member{}
		m.history = append(m.history, failover.Transition{Epoch: epoch})
	})
	return epoch
}

// elect makes n the elected primary.
func (m *cluster) elect(n *testNode, set failover.SyncSet) {
	m.change(func(as *failover.Assignment) { as.Phase, as.Primary, as.Gate = failover.PhaseElected, n.member, set })
}

// seal seals a node.
func (m *cluster) seal(n *testNode, epoch failover.Epoch) failover.Sealed {
	m.t.Helper()
	began := time.Now()
	s := n.Seal(pgtest.Context(m.t), epoch)
	m.t.Logf("FIGURES seal of %s: %v, %+v", n.member.Name, time.Since(began), s)
	if s.Err != "" {
		m.t.Fatalf("seal of %s: %s", n.member.Name, s.Err)
	}
	return s.Sealed
}

// stopPrimary stops the primary for a switchover.
func (m *cluster) stopPrimary(n *testNode, epoch failover.Epoch) failover.Stopped {
	m.t.Helper()
	pgtest.OK(m.t, n.Prepare(pgtest.Context(m.t)))
	began := time.Now()
	s := n.Stop(pgtest.Context(m.t), epoch)
	m.t.Logf("FIGURES stop of %s: %v, %+v", n.member.Name, time.Since(began), s)
	if s.Err != "" {
		m.t.Fatalf("stop of %s: %s", n.member.Name, s.Err)
	}
	return s
}

// writes inserts rows one after the other at any node that takes writes. It counts the acknowledged
// ones.
type writes struct {
	acknowledged int
	longest      time.Duration
	stop         context.CancelFunc
	done         chan struct{}
}

func (m *cluster) startWrites(nodes ...*testNode) *writes {
	ctx, cancel := context.WithCancel(context.Background())
	w := &writes{stop: cancel, done: make(chan struct{})}
	go func() {
		defer close(w.done)
		last := time.Now()
		for ctx.Err() == nil {
			for _, n := range nodes {
				conn, err := n.pg.Connect(ctx)
				if err != nil {
					continue
				}
				for err == nil {
					if _, err = conn.Exec(ctx, "INSERT INTO t VALUES (0)"); err == nil {
						w.acknowledged++
						w.longest, last = max(w.longest, time.Since(last)), time.Now()
					}
				}
				conn.Close(context.Background())
			}
		}
	}()
	return w
}

// end stops the writes and returns how many were acknowledged.
func (w *writes) end() int {
	w.stop()
	<-w.done
	return w.acknowledged
}

// awaitSame waits until all nodes have as many rows as the primary, and returns that number. A
// write may still end on the primary after its client has gone.
func (m *cluster) awaitSame(primary *testNode) int {
	m.t.Helper()
	for _, n := range m.nodes {
		await(m.t, n.member.Name+" has all rows", func() bool { return n.count("t") == primary.count("t") })
	}
	return primary.count("t")
}

// wantRows waits until all nodes have the same number of rows, and checks that number.
func (m *cluster) wantRows(primary *testNode, want int) {
	m.t.Helper()
	if got := m.awaitSame(primary); got != want {
		m.t.Errorf("%d rows, want %d", got, want)
	}
}

// A standby may be busy when it is to be promoted, for example with a new WAL segment. The
// promotion waits until the standby has flushed the WAL that its companion holds for it.
func TestAPromotionWaitsForAStandbyThatIsSlowToFlush(t *testing.T) {
	tier.CI(t)
	m, n1, n2 := foundTwo(t, async)
	n1.exec("CREATE TABLE t (id int)")
	await(t, "n2 has the table", func() bool { return n2.count("t") == 0 })
	var receiver int
	pgtest.OK(t, n2.conn().QueryRow(pgtest.Context(t), "SELECT pid FROM pg_stat_wal_receiver").Scan(&receiver))
	pgtest.OK(t, syscall.Kill(receiver, syscall.SIGSTOP))
	t.Cleanup(func() { _ = syscall.Kill(receiver, syscall.SIGCONT) })
	n1.exec("INSERT INTO t VALUES (1)")
	at := n1.lsn("pg_current_wal_flush_lsn()")
	await(t, "n2's companion has the row", func() bool { return n2.relay.Replicator().Position().LSN >= at })
	epoch := m.fence()
	if sealed := m.seal(n2, epoch); sealed.Position.LSN >= at || sealed.Buffered.LSN < at {
		t.Fatalf("n2 was sealed at %s with buffered WAL up to %s, although only its relay has %s", sealed.Position, sealed.Buffered, at)
	}
	m.elect(n2, async)
	time.AfterFunc(150*time.Millisecond, func() { _ = syscall.Kill(receiver, syscall.SIGCONT) })
	m.promote(n2, failover.Promote{Node: n2.member.Name, Epoch: epoch})
	if rows := n2.count("t"); rows != 1 {
		t.Errorf("n2 has %d rows, want the one that its companion held", rows)
	}
}

// A switchover under load loses no acknowledged write. The old primary follows without pg_rewind,
// and then becomes the primary again.
func TestTwoNodesSwitchOverAndBack(t *testing.T) {
	tier.Nightly(t)
	for name, set := range map[string]failover.SyncSet{"async": async, "semisync": {Members: []string{"n1", "n2"}, K: 1}} {
		t.Run(name, func(t *testing.T) {
			m := newCluster(t, "n1", "n2")
			without := func(name string) failover.SyncSet {
				if set.K == 0 {
					return set
				}
				return semisync(name)
			}
			m.found(without("n2"))
			n1, n2 := m.nodes[0], m.nodes[1]
			n1.exec("CREATE TABLE t (i int)")
			w := m.startWrites(n1, n2)
			await(t, "some rows", func() bool { return n1.count("t") > 50 })
			for _, turn := range []struct{ from, to *testNode }{{n1, n2}, {n2, n1}} {
				epoch := m.fence()
				s := m.stopPrimary(turn.from, epoch)
				if got := m.seal(turn.to, epoch); got.Position.LSN < s.Position.LSN {
					t.Errorf("%s was sealed at %s, but %s was stopped at %s", turn.to.member.Name, got.Position, turn.from.member.Name, s.Position)
				}
				m.elect(turn.to, without(turn.from.member.Name))
				m.promote(turn.to, failover.Promote{Epoch: epoch, Until: s.Position})
				promoted := time.Now()
				before := turn.to.count("t")
				await(t, "writes go on", func() bool { return turn.to.count("t") > before+20 })
				await(t, "the old primary streams", func() bool { return turn.from.Report().Streaming })
				t.Logf("FIGURES promoted until the old primary streams: %v", time.Since(promoted))
			}
			acknowledged := w.end()
			t.Logf("FIGURES the longest gap between two of %d commits: %v", acknowledged, w.longest)
			if got := m.awaitSame(n1); got < acknowledged {
				t.Errorf("%d rows exist, but %d were acknowledged", got, acknowledged)
			}
		})
	}
}

// A switchover is given up after the old primary has stopped. The old primary continues on its
// timeline.
func TestTheOldPrimaryContinuesAfterAFailedSwitchover(t *testing.T) {
	tier.CI(t)
	m, n1, n2 := foundTwo(t, async)
	n1.exec("CREATE TABLE t (i int)")
	epoch := m.fence()
	m.stopPrimary(n1, epoch)
	m.elect(n1, async)
	done := m.promote(n1, failover.Promote{Epoch: epoch})
	if done.Timeline != 1 {
		t.Errorf("the primary continues on timeline %s, want 1", done.Timeline)
	}
	n1.exec("INSERT INTO t VALUES (1)")
	await(t, "n2 streams", func() bool { return n2.Report().Streaming })
	m.awaitSame(n1)

	// Now the epoch is closed without a stop: the primary confirms nothing until it is elected again.
	epoch = m.fence()
	m.seal(n1, epoch)
	c := n1.begin()
	c.waits(n1)
	m.elect(n1, async)
	if done := m.promote(n1, failover.Promote{Epoch: epoch}); done.Timeline != 1 {
		t.Errorf("the primary continues on timeline %s, want 1", done.Timeline)
	}
	c.returns()
	m.awaitSame(n1)
}

// An isolated primary has written rows that no other node has. When it learns of its successor it
// is stopped, rewound, and follows. Its own rows are saved.
func TestAnIsolatedPrimaryIsRewound(t *testing.T) {
	tier.CI(t)
	m := newCluster(t, "n1", "n2")
	m.leaseDuration = time.Minute
	m.found(async)
	n1, n2 := m.nodes[0], m.nodes[1]
	n1.exec("CREATE TABLE t (i int)")
	n1.exec("INSERT INTO t SELECT generate_series(1, 100)")
	await(t, "n2 has them", func() bool { return n2.count("t") == 100 })
	m.cut("n1", true)
	epoch := m.fence()
	m.seal(n2, epoch)
	n1.exec("INSERT INTO t SELECT generate_series(1, 5000)")
	m.elect(n2, async)
	m.promote(n2, failover.Promote{Epoch: epoch})
	n2.exec("INSERT INTO t SELECT generate_series(1, 100)")
	pid := n1.pg.PID()
	healed := time.Now()
	m.cut("n1", false)
	await(t, "n1 is another process", func() bool { now := n1.pg.PID(); return now != 0 && now != pid })
	await(t, "n1 streams", func() bool { return n1.Report().Streaming })
	t.Logf("FIGURES healed until the old primary streams, rewound: %v", time.Since(healed))
	m.wantRows(n2, 200)
}

// A standby that was not sealed has received more WAL than the standby that was promoted. The
// unsealed standby is rewound. Before that, its flushes do not count for commits.
func TestAStandbyPastTheForkIsRewound(t *testing.T) {
	tier.Nightly(t)
	m := newCluster(t, "n1", "n2", "n3")
	m.leaseDuration = time.Minute
	m.found(async)
	n1, n2, n3 := m.nodes[0], m.nodes[1], m.nodes[2]
	n1.exec("CREATE TABLE t (i int)")
	await(t, "n2 has the table", func() bool { return n2.count("t") == 0 })
	m.cut("n1", true)
	m.cut("n3", true)
	epoch := m.fence()
	s := m.seal(n2, epoch)
	n1.exec("INSERT INTO t SELECT generate_series(1, 5000)")
	await(t, "n3 has what n2 has not", func() bool { return n3.count("t") == 5000 })
	pgtest.OK(t, n1.pg.Kill())
	m.elect(n2, async)
	m.promote(n2, failover.Promote{Epoch: epoch})
	n2.exec("INSERT INTO t SELECT generate_series(1, 100)")
	pid := n3.pg.PID()
	m.cut("n3", false)
	healed := time.Now()
	await(t, "n3 is another process", func() bool {
		if got := n2.Report().Confirmed["n3"]; n3.pg.PID() == pid && got > s.Position.LSN {
			t.Errorf("the diverged standby confirmed %s, but the fork is at %s", got, s.Position)
		}
		now := n3.pg.PID()
		return now != 0 && now != pid
	})
	await(t, "n3 streams", func() bool { return n3.Report().Streaming })
	t.Logf("FIGURES healed until the diverged standby streams: %v", time.Since(healed))
	m.cut("n1", false)
	await(t, "n1 streams", func() bool { return n1.Report().Streaming })
	m.wantRows(n2, 100)
}

// PostgreSQL hangs, but its companion runs. The companion gives the lease back and kills the
// server, so that it cannot continue later.
func TestAHungServerIsKilledAndReplaced(t *testing.T) {
	tier.CI(t)
	m := newCluster(t)
	for _, name := range []string{"n1", "n2"} {
		m.add(name, func(c *Config) { c.HealthInterval, c.HealthTimeout = 200*time.Millisecond, 500*time.Millisecond })
	}
	m.found(async)
	n1, n2 := m.nodes[0], m.nodes[1]
	n1.exec("CREATE TABLE t (i int)")
	await(t, "n2 has the table", func() bool { return n2.count("t") == 0 })
	hung := time.Now()
	pgtest.OK(t, n1.pg.Freeze())
	await(t, "the lease is given back", func() bool { return m.report("n1").GivesBack })
	t.Logf("FIGURES hung until the lease is given back: %v", time.Since(hung))
	await(t, "the server is gone", func() bool { return m.report("n1").Postgres == failover.ServerDown })
	t.Logf("FIGURES hung until it is killed: %v", time.Since(hung))
	m.failover(n2, async)
	n2.exec("INSERT INTO t VALUES (1)")
	t.Logf("FIGURES hung until the first commit: %v", time.Since(hung))
	await(t, "n1 streams", func() bool { return n1.Report().Streaming })
	m.awaitSame(n2)
}

// A primary has crashed or was stopped by hand, and no other node took over. It is started again,
// and takes writes once it has a lease.
func TestAPrimaryIsStartedAgainWhenNobodyTakesOver(t *testing.T) {
	tier.Nightly(t)
	for name, end := range map[string]func(*pgctl.Instance) error{
		"kill -9":        (*pgctl.Instance).Kill,
		"a stop by hand": func(i *pgctl.Instance) error { return i.Stop(context.Background(), pgctl.Fast) },
	} {
		t.Run(name, func(t *testing.T) {
			m, n1, n2 := foundTwo(t, semisync("n2"))
			n1.exec("CREATE TABLE t (i int)")
			n1.exec("INSERT INTO t VALUES (1)")
			began := time.Now()
			pgtest.OK(t, end(n1.pg))
			t.Logf("FIGURES the server ended after %v", time.Since(began))
			await(t, "the lease is given back", func() bool { return m.report("n1").GivesBack })
			t.Logf("FIGURES given back after %v", time.Since(began))
			await(t, "it has a lease again", func() bool { return n1.lease.Valid(n1.clock(), 1) })
			n1.exec("INSERT INTO t VALUES (2)")
			t.Logf("FIGURES ended until the first commit: %v", time.Since(began))
			await(t, "n2 streams", func() bool { return n2.Report().Streaming })
			if got := m.awaitSame(n1); got != 2 {
				t.Errorf("%d rows, want 2", got)
			}
		})
	}
}

// The servers keep running while their companions restart, and are adopted as they are.
func TestServersOutliveTheirCompanions(t *testing.T) {
	tier.Nightly(t)
	m, n1, n2 := foundTwo(t, semisync("n2"))
	n1.exec("CREATE TABLE t (i int)")
	one, two := n1.pg.PID(), n2.pg.PID()
	for _, n := range m.nodes {
		n.halt()
		n.start(m)
		began := time.Now()
		n1.begin().returns()
		t.Logf("FIGURES companion of %s back until a commit: %v", n.member.Name, time.Since(began))
	}
	if n1.pg.PID() != one || n2.pg.PID() != two {
		t.Errorf("the servers' process IDs are %d and %d, want %d and %d as before", n1.pg.PID(), n2.pg.PID(), one, two)
	}
	epoch := m.fence()
	m.seal(n2, epoch)
	n2.halt()
	n2.start(m)
	if s := n2.Seal(pgtest.Context(t), epoch-1); s.Err == "" {
		t.Errorf("a companion sealed epoch %d after epoch %d: %+v", epoch-1, epoch, s)
	}
	if p := n2.Promote(pgtest.Context(t), failover.Promote{Epoch: epoch - 1}); p.Err == "" {
		t.Errorf("a companion promoted in epoch %d after it had sealed epoch %d: %+v", epoch-1, epoch, p)
	}
	m.elect(n2, async)
	m.promote(n2, failover.Promote{Epoch: epoch})
	n2.begin().returns()
	await(t, "n1 streams", func() bool { return n1.Report().Streaming })
	m.awaitSame(n2)
}

// sealEarly makes a cluster of three nodes and seals n2. n1 does not learn that its epoch is
// closed, and continues as the primary.
func sealEarly(t *testing.T) (m *cluster, epoch failover.Epoch, short failover.Sealed) {
	t.Helper()
	m = newCluster(t, "n1", "n2", "n3")
	m.leaseDuration = time.Minute
	m.found(async)
	m.nodes[0].exec("CREATE TABLE t (i int)")
	n2 := m.nodes[1]
	await(t, "n2 has the table", func() bool { return n2.count("t") == 0 })
	m.cut("n1", true)
	epoch = m.fence()
	return m, epoch, m.seal(n2, epoch)
}

// promoteWith promotes n after it has fetched all WAL of from.
func (m *cluster) promoteWith(n *testNode, epoch failover.Epoch, from *testNode, full failover.Sealed) {
	m.t.Helper()
	m.elect(n, async)
	n.logMissing.Store(true) // the fetch must not need the local copy of the log
	defer n.logMissing.Store(false)
	done := m.promote(n, failover.Promote{Epoch: epoch, Until: full.Position, Fetch: []failover.Member{from.member}})
	if done.SwitchLSN < full.Position.LSN {
		m.t.Errorf("the new timeline begins at %s, want not before %s", done.SwitchLSN, full.Position)
	}
}

// The primary of a closed epoch may still write. A standby that has sealed the epoch does not
// connect to it, even if its relay is away or it is started for a promotion.
func TestASealedStandbyForgetsTheOldPrimary(t *testing.T) {
	tier.CI(t)
	m, n1, n2 := foundTwo(t, async)
	way := fmt.Sprintf("port=%s,%s ", portOf(t, n2.member.Companion), portOf(t, n1.member.Postgres))
	knows := func() bool {
		settings, err := n2.pg.Conf().Settings()
		pgtest.OK(t, err)
		return strings.Contains(settings["primary_conninfo"], way)
	}
	if !knows() {
		t.Fatal("n2 has no primary_conninfo for n1")
	}
	m.cut("n1", true)
	epoch := m.fence()
	m.seal(n2, epoch)
	await(t, "n2 forgets the way to n1", func() bool { return !knows() })
	m.cut("n2", true)
	m.seal(n2, epoch+1) // the assignment of n2 is outdated now, so n2 does nothing by itself
	pgtest.OK(t, n2.pg.HardStop(pgtest.Context(t), stopBudget))
	pgtest.OK(t, n2.pg.SetStandby(n2.standbyConninfo(n1.member)))
	m.promote(n2, failover.Promote{Epoch: epoch + 1, Ruler: "n1", Timeline: 1})
	if knows() {
		t.Error("n2 was started with a primary_conninfo for n1")
	}
}

// portOf returns the port of an address.
func portOf(t *testing.T, addr string) string {
	t.Helper()
	_, port, err := net.SplitHostPort(addr)
	pgtest.OK(t, err)
	return port
}

// The elected node lacks WAL that another standby has received. It fetches that WAL before its
// promotion.
func TestMissingWALIsFetchedBeforeAPromotion(t *testing.T) {
	tier.CI(t)
	m, epoch, short := sealEarly(t)
	n1, n2, n3 := m.nodes[0], m.nodes[1], m.nodes[2]
	n1.exec("INSERT INTO t SELECT generate_series(1, 50000)")
	await(t, "n3 has all rows", func() bool { return n3.count("t") == 50000 })
	full := m.seal(n3, epoch)
	pgtest.OK(t, n1.pg.Kill())
	if short.Position.LSN >= full.Position.LSN {
		t.Fatalf("n2 is at %s and n3 at %s, want less", short.Position, full.Position)
	}
	m.promoteWith(n2, epoch, n3, full)
	n2.exec("INSERT INTO t VALUES (0)")
	await(t, "n3 streams", func() bool { return n3.Report().Streaming })
	m.cut("n1", false)
	await(t, "n1 streams", func() bool { return n1.Report().Streaming })
	m.wantRows(n2, 50001)
}

// No node sends the missing WAL. The promotion fails by itself, so that another node can be elected.
func TestAPromotionFailsWhenNoNodeSendsTheMissingWAL(t *testing.T) {
	tier.Nightly(t)
	m, epoch, short := sealEarly(t)
	n2, n3 := m.nodes[1], m.nodes[2]
	m.elect(n2, async)
	missing := short.Position
	missing.LSN += 1 << 30
	done := n2.Promote(pgtest.Context(t), failover.Promote{Epoch: epoch, Until: missing, Fetch: []failover.Member{n3.member}})
	if !strings.Contains(done.Err, "has sent any") {
		t.Errorf("Promote without a source of the missing WAL: %+v, want an error that no node has sent it", done)
	}
}

// The primary crashes, but its companion runs. The companion has all WAL of the server, including
// the WAL that the server had not sent.
func TestWALOfACrashedPrimaryIsFetchedFromItsCompanion(t *testing.T) {
	tier.Nightly(t)
	m, epoch, short := sealEarly(t)
	n1, n2, n3 := m.nodes[0], m.nodes[1], m.nodes[2]
	m.seal(n3, epoch)
	n1.exec("INSERT INTO t SELECT generate_series(1, 50000)")
	pgtest.OK(t, n1.pg.Kill())
	await(t, "n1 notices", func() bool { return n1.Report().Postgres == failover.ServerDown })
	var full failover.Sealed
	await(t, "n1 has found the end of its WAL", func() bool { // the agent may still be reading the crashed server's WAL
		full = m.seal(n1, epoch)
		return full.Err == ""
	})
	if !full.Relayed || full.Position.LSN <= short.Position.LSN {
		t.Fatalf("n1 was sealed as %+v, want a position after %s that its companion can send", full, short.Position)
	}
	m.promoteWith(n2, epoch, n1, full)
	m.cut("n1", false)
	await(t, "n1 streams", func() bool { return n1.Report().Streaming })
	await(t, "n3 streams", func() bool { return n3.Report().Streaming })
	m.wantRows(n2, 50000)
}

// A promotion ends too late, and another node is promoted in the next epoch. Both timelines have
// the same number and the same switch point.
func TestAPrimaryThatNeverBecameReadyIsCloned(t *testing.T) {
	tier.Nightly(t)
	m, n1, n2, n3 := foundThree(t)
	n1.exec("CREATE TABLE t (i int)")
	for _, n := range []*testNode{n2, n3} {
		await(t, n.member.Name+" has the table", func() bool { return n.count("t") == 0 })
	}
	pgtest.OK(t, n1.pg.Kill()) // the running server writes WAL by itself, which could arrive between the two seals
	await(t, "n2 and n3 have the same", func() bool {
		return n2.lsn("pg_last_wal_receive_lsn()") == n3.lsn("pg_last_wal_receive_lsn()")
	})
	epoch := m.fence()
	one, other := m.seal(n2, epoch), m.seal(n3, epoch)
	if one.Position != other.Position {
		t.Fatalf("n2 is at %s and n3 at %s, want the same position", one.Position, other.Position)
	}
	m.cut("n3", true)
	m.elect(n2, async)
	late := m.promoteUnreported(n2, failover.Promote{Epoch: epoch})
	n2.exec("INSERT INTO t SELECT generate_series(1, 100)")
	m.cut("n2", true)
	epoch = m.fence()
	m.seal(n3, epoch)
	m.elect(n3, async)
	done := m.promote(n3, failover.Promote{Epoch: epoch})
	if done.Timeline != late.Timeline || done.SwitchLSN != late.SwitchLSN {
		t.Fatalf("promoted to %+v after %+v, want the same timeline", done, late)
	}
	m.cut("n3", false)
	n3.exec("INSERT INTO t SELECT generate_series(1, 10)")
	n2.logMissing.Store(true)
	m.cut("n2", false)
	await(t, "the server of n2 to be stopped", func() bool { return !n2.pg.Running() })
	told := m.report("n2").Seq
	await(t, "n2 to be told what the cluster is", func() bool { return m.report("n2").Seq > told+10 })
	if n2.pg.Running() {
		t.Error("n2 acted before it knew whether its data belongs to the cluster")
	}
	n2.logMissing.Store(false)
	await(t, "n2 streams", func() bool { return n2.Report().Streaming })
	await(t, "n1 streams", func() bool { return n1.Report().Streaming })
	m.wantRows(n3, 10)
}

// The elected node crashes during its promotion, before it has begun its timeline. Its files look
// like those of a primary on the old timeline. Its companion has crashed too, and does not have the
// log yet.
func TestAPromotionInterruptedByACrashIsRepeated(t *testing.T) {
	tier.Nightly(t)
	m, n1, n2, n3 := foundThree(t)
	n1.exec("CREATE TABLE t AS SELECT generate_series(1, 100) i")
	for _, n := range []*testNode{n2, n3} {
		await(t, n.member.Name+" has the rows", func() bool { return n.count("t") == 100 })
	}
	epoch := m.fence()
	m.seal(n2, epoch)
	m.seal(n3, epoch)
	pgtest.OK(t, n1.pg.Kill())
	m.elect(n2, async)
	pgtest.OK(t, n2.pg.Kill())
	pgtest.OK(t, os.Remove(filepath.Join(n2.cfg.DataDir, "standby.signal")))
	n2.logMissing.Store(true)
	done := m.promote(n2, failover.Promote{Epoch: epoch})
	if done.Timeline != 2 {
		t.Fatalf("promoted to %+v, want a new timeline", done)
	}
	n2.logMissing.Store(false)
	n2.exec("INSERT INTO t VALUES (0)")
	for _, n := range []*testNode{n1, n3} {
		await(t, n.member.Name+" streams", func() bool { return n.Report().Streaming })
	}
	m.wantRows(n2, 101)
}

// A user has promoted a standby by hand. It is on a timeline that the cluster does not know, and is
// left alone until an operator requests a clone. The old data is kept.
func TestAStandbyPromotedByHandIsClonedOnlyOnRequest(t *testing.T) {
	tier.CI(t)
	m, n1, n2 := foundTwo(t, async)
	n1.exec("CREATE TABLE t (i int)")
	await(t, "n2 has the table", func() bool { return n2.count("t") == 0 })
	n2.exec("SELECT pg_promote(wait => false)")
	await(t, "n2 is left alone", func() bool { return strings.Contains(n2.Report().Reason, "is left alone") })
	n1.exec("INSERT INTO t SELECT generate_series(1, 100)")
	pgtest.OK(t, n2.Reinit(t.Context()))
	await(t, "n2 streams", func() bool { return n2.Report().Streaming })
	m.wantRows(n1, 100)
	if kept, err := filepath.Glob(n2.cfg.DataDir + ".diverged-*/PG_VERSION"); err != nil || len(kept) != 1 {
		t.Errorf("kept directories: %v, error %v; want the one that was replaced", kept, err)
	}
}

// writeWhileAway stops a standby and its agent, calls write, and restarts the primary's agent so
// that its relay has an empty buffer. The caller starts the standby's agent again.
func (m *cluster) writeWhileAway(standby, primary *testNode, write func()) {
	standby.halt()
	standby.end()
	write()
	primary.halt()
	primary.start(m)
}

// A standby was away for longer than the primary keeps WAL. It is cloned again without an operator.
func TestAStandbyWhoseWALWasRemovedIsCloned(t *testing.T) {
	tier.Nightly(t)
	m, n1, n2 := foundTwo(t, async)
	n1.exec("CREATE TABLE t (i int)")
	await(t, "n2 has the table", func() bool { return n2.count("t") == 0 })
	n1.keepNoWAL()
	m.writeWhileAway(n2, n1, func() {
		for range 3 {
			n1.exec("INSERT INTO t SELECT generate_series(1, 100)")
			n1.exec("SELECT pg_switch_wal()")
			n1.exec("CHECKPOINT")
		}
	})
	n1.exec("INSERT INTO t SELECT generate_series(1, 100)")
	n2.cfg.strandedFor = time.Second
	n2.start(m)
	await(t, "n2 says what it lacks", func() bool { return strings.Contains(n2.Report().Reason, "was removed at n1") })
	await(t, "n2 streams", func() bool { return n2.Report().Streaming })
	m.wantRows(n1, 400)
	if kept, err := filepath.Glob(n2.cfg.DataDir + ".*/PG_VERSION"); err != nil || len(kept) != 0 {
		t.Errorf("kept directories: %v, error %v; want none, since the clone has all of the data", kept, err)
	}
}

// A standby crashes within a WAL segment while the primary continues. The unused rest of its
// segment file must not be taken for WAL.
func TestAStandbyThatCrashedWithinASegmentComesBack(t *testing.T) {
	tier.CI(t)
	m, n1, n2 := foundTwo(t, async)
	n1.exec("CREATE TABLE t (i int)")
	await(t, "n2 has the table", func() bool { return n2.count("t") == 0 })
	m.writeWhileAway(n2, n1, func() {
		n1.exec("INSERT INTO t SELECT generate_series(1, 20000)")
		for range 2 {
			n1.exec("SELECT pg_switch_wal()")
			n1.exec("INSERT INTO t SELECT generate_series(1, 100)")
		}
	})
	began := time.Now()
	n2.start(m)
	await(t, "n2 streams", func() bool { return n2.Report().Streaming })
	m.wantRows(n1, 20200)
	t.Logf("FIGURES the same after %v", time.Since(began))
}

// After a start, a standby takes queries before it has replayed all flushed WAL, and reports no
// received position. Until the replay is complete, it has no position in an election, because it
// may hold the only copy of a commit.
func TestAStandbyThatStillReplaysIsNotSealed(t *testing.T) {
	tier.CI(t)
	m, n1, n2 := foundTwo(t, async)
	n1.exec("CREATE TABLE t (i int)")
	await(t, "n2 has the table", func() bool { return n2.count("t") == 0 })
	n2.exec("ALTER SYSTEM SET recovery_min_apply_delay = '1h'")
	n2.exec("SELECT pg_reload_conf()")
	n1.exec("INSERT INTO t VALUES (1)")                                // the replay stays here until the crash
	n1.exec("CREATE TABLE filler AS SELECT generate_series(1, 30000)") // more than the replay reads ahead
	n1.exec("SELECT pg_switch_wal()")
	n1.exec("INSERT INTO t SELECT generate_series(2, 1000)")
	at := n1.lsn("pg_current_wal_flush_lsn()")
	await(t, "n2 has flushed the rows", func() bool { return n2.lsn("pg_last_wal_receive_lsn()") >= at })
	// After the crash there is no delay, but a restore_command that suspends the replay at the last segment.
	// The command is in the process group of the startup process (InitPostmasterChild in miscinit.c).
	proceed := filepath.Join(n2.cfg.DataDir, "proceed")
	n2.exec("ALTER SYSTEM RESET recovery_min_apply_delay")
	n2.exec(fmt.Sprintf("ALTER SYSTEM SET restore_command = 'test %%f = %s -a ! -e proceed && kill -STOP 0; exit 1'",
		walfile.SegmentSizeIn(n2.files.dir()).Name(1, at)))
	pgtest.OK(t, n1.pg.Kill())
	pgtest.OK(t, n2.pg.Kill())
	epoch := m.fence()
	var answer failover.SealAnswer
	await(t, "n2 to answer while it replays", func() bool {
		answer = n2.Seal(pgtest.Context(t), epoch)
		return n2.pg.Running() && strings.Contains(answer.Sealed.Err, errReplaying.Error())
	})
	if p := answer.Sealed.Position; p != (wal.Position{}) {
		t.Errorf("n2 was sealed at %s before it had replayed its WAL up to %s", p, at)
	}
	pgtest.OK(t, os.WriteFile(proceed, nil, 0o600))
	var startup int
	pgtest.OK(t, n2.conn().QueryRow(pgtest.Context(t), "SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'").Scan(&startup))
	await(t, "n2 is sealed", func() bool {
		pgtest.OK(t, syscall.Kill(-startup, syscall.SIGCONT))
		answer = n2.Seal(pgtest.Context(t), epoch)
		return answer.Sealed.Err == ""
	})
	if answer.Sealed.Position.LSN < at {
		t.Errorf("n2 was sealed at %s, but has flushed %s", answer.Sealed.Position, at)
	}
	m.elect(n2, async)
	m.promote(n2, failover.Promote{Epoch: epoch})
	if got := n2.count("t"); got != 1000 {
		t.Errorf("%d rows, want 1000", got)
	}
}

// The WAL files of a server are missing. It is cloned again, and the old directory is kept. Until
// then it has no position in an election.
func TestAServerWithUnreadableWALIsCloned(t *testing.T) {
	tier.CI(t)
	m, n1, n2 := foundTwo(t, async)
	n1.exec("CREATE TABLE t AS SELECT generate_series(1, 10) i")
	m.cut("n2", true)
	pgtest.OK(t, n2.pg.Kill())
	segments, err := filepath.Glob(filepath.Join(n2.cfg.DataDir, "pg_wal", "0*"))
	pgtest.OK(t, err)
	for _, s := range segments {
		pgtest.OK(t, os.Remove(s))
	}
	pgtest.OK(t, n2.promises.change(func(p *promise) { p.ForeignWAL = true }))
	answer := n2.Seal(pgtest.Context(t), m.state().Epoch)
	if answer.Sealed.Err == "" || answer.Sealed.Position != (wal.Position{}) {
		t.Errorf("data of unknown origin got a position: %+v", answer.Sealed)
	}
	m.cut("n2", false)
	await(t, "n2 streams", func() bool { return n2.Report().Streaming })
	m.wantRows(n1, 10)
	if kept, err := filepath.Glob(n2.cfg.DataDir + ".*/PG_VERSION"); err != nil || len(kept) != 1 {
		t.Errorf("kept directories: %v, error %v; want the one that was replaced", kept, err)
	}
	if _, _, back := n2.counts.read(); !slices.Contains(back, "reclone") {
		t.Errorf("n2 came back by %v, want reclone", back)
	}
	if n2.promises.get().ForeignWAL {
		t.Error("n2 still marks its data as foreign")
	}
}
