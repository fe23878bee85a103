package engine_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/engine"
	"github.com/heliosdb/helios/internal/driver/ledger"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/watchfake"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// A council is a driver on a cluster of scripted nodes ([stage]) with scripted companions. They
// send the bulletins that the test gives them.
type council struct {
	*stage
	companions []*watchfake.Companion
	seq        uint64
}

// confer calls f with n nodes and as many companions. The companions have reported n1 as the
// primary of epoch 1. Every node was probed after the driver has connected to it.
func confer(t *testing.T, n int, params string, f func(c *council), options ...helios.ClusterOption) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := convene(t, n)
		defer c.end()
		c.say(1, "ready", 1)
		c.open(params+"&companion="+c.list(), append([]helios.ClusterOption{helios.WithDialFunc(c.dial)}, options...)...)
		defer c.close()
		c.exec(t.Context(), c.db, insert)
		for i := 2; i <= n; i++ {
			c.node(helios.Node(t.Context(), fmt.Sprint("n", i)), c.db)
		}
		time.Sleep(companionDelay)
		c.look()
		c.say(1, "ready", 1)
		synctest.Wait()
		c.ResetLog()
		f(c)
	})
}

// convene creates the nodes and the companions.
func convene(t *testing.T, n int) *council {
	c := &council{stage: &stage{T: t, Cluster: pgfake.NewCluster(n)}}
	c.Latency = trip
	c.AnswerProbes()
	c.answerReads()
	for i := range n {
		c.companions = append(c.companions, watchfake.New(fmt.Sprintf("c%d:7101", i+1)))
	}
	return c
}

func (c *council) end() {
	c.Cluster.Close()
	for _, companion := range c.companions {
		companion.Close()
	}
}

// list returns the companions in the form of the DSN key.
func (c *council) list() string {
	var all []string
	for _, companion := range c.companions {
		all = append(all, companion.Addr)
	}
	return strings.Join(all, ",")
}

func (c *council) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	for _, companion := range c.companions {
		if companion.Addr == addr {
			return companion.Dial(ctx)
		}
	}
	if number, told := strings.CutPrefix(addr, "10.0.0."); told { // the addresses in bulletins
		addr = "n" + number
	}
	return c.Dial(ctx, network, addr)
}

// look probes every node.
func (c *council) look() {
	c.nodes().ProbeAll()
	time.Sleep(2 * trip)
	synctest.Wait()
}

// picture returns a bulletin with the current state of the nodes.
func (c *council) picture(epoch uint64, phase string, primary int) topology.Bulletin {
	c.seq++
	b := topology.Bulletin{SystemID: c.SystemID, Epoch: epoch, Phase: phase, History: c.History(), Timeline: 1, Term: epoch, Seq: c.seq}
	for _, s := range b.History {
		b.Timeline = s.Timeline
	}
	if primary != 0 {
		b.Primary = fmt.Sprint("member", primary)
	}
	for i, n := range c.Nodes() {
		at := n.Position()
		r := topology.Reported{
			Name: fmt.Sprint("member", i+1), Addr: fmt.Sprintf("10.0.0.%d:5432", i+1), Companion: c.companions[i].Addr,
			Role: "replica", State: "up", Timeline: at.Timeline, ReplayLSN: at.LSN, ReceiveLSN: at.LSN, Lag: -1, StartedAt: n.StartedAt(),
		}
		if n.IsPrimary() {
			r.Role, r.ReplayLSN, r.ReceiveLSN, r.CurrentLSN = "primary", 0, 0, at.LSN
		}
		b.Nodes = append(b.Nodes, r)
	}
	return b
}

// say sends a bulletin with the current state from all companions. The names of the nodes differ
// from those in the DSN. primary is the number of the primary, or 0 for none.
func (c *council) say(epoch uint64, phase string, primary int, alter ...func(*topology.Bulletin)) {
	b := c.picture(epoch, phase, primary)
	for _, f := range alter {
		f(&b)
	}
	for _, companion := range c.companions {
		companion.Say(b)
	}
}

func holding(b *topology.Bulletin) { b.Hold = true }

// later calls f after d in a goroutine. wait waits for the end of that goroutine.
func later(d time.Duration, f func()) (wait func()) {
	var running sync.WaitGroup
	running.Go(func() {
		time.Sleep(d)
		f()
	})
	return running.Wait
}

// wire returns how many statements all nodes have executed since the last call.
func (c *council) wire() int {
	synctest.Wait()
	n := 0
	for _, e := range c.Log() {
		if !isProbe(e.SQL) {
			n++
		}
	}
	c.ResetLog()
	return n
}

func TestReadNeedsNoProofIfACompanionReportsThePosition(t *testing.T) {
	confer(t, 2, rare, func(c *council) {
		c.node(c.Context(), c.db)
		c.exec(c.Context(), c.db, insert)
		c.wire()
		if got := c.node(c.Context(), c.db); got != "n2" || c.wire() != 2 {
			t.Errorf("the read ran on %s, want n2 and one proof", got)
		}
		c.exec(c.Context(), c.db, insert)
		c.say(1, "ready", 1)
		c.wire()
		for range 10 {
			if got := c.node(c.Context(), c.db); got != "n2" {
				t.Errorf("the read ran on %s, want n2", got)
			}
		}
		if got := c.wire(); got != 10 {
			t.Errorf("10 reads needed %d statements, want one each", got)
		}
		c.Node(2).StopReplay()
		c.exec(c.Context(), c.db, insert)
		c.say(1, "ready", 1)
		synctest.Wait()
		if got := c.node(c.Context(), c.db); got != "n1" {
			t.Errorf("the read ran on %s, want n1 because n2 is behind", got)
		}
	})
}

// A restarted standby may show an older state than before. A report that its companion sent before
// the restart may still arrive, and must not count. The same holds if only one process of the
// server crashes, which does not change the start time of the server.
func TestReportFromBeforeARestartProvesNothing(t *testing.T) {
	for name, sameRun := range map[string]bool{"restarted": false, "crashed": true} {
		t.Run(name, func(t *testing.T) {
			confer(t, 2, rare, func(c *council) {
				c.Node(2).StopReplay()
				c.exec(c.Context(), c.db, insert)
				late := c.picture(1, "ready", 1)
				late.Nodes[1].ReplayLSN = c.Node(1).Position().LSN
				c.Node(2).Kill()
				c.Node(2).Start()
				c.Node(2).StopReplay()
				c.look()
				c.node(helios.Node(c.Context(), "n2"), c.db) // connects to the restarted server
				if sameRun {
					late.Nodes[1].StartedAt = c.Node(2).StartedAt()
				}
				for _, told := range []string{"before the next probe", "after it"} {
					for _, companion := range c.companions {
						companion.Say(late)
					}
					synctest.Wait()
					if got := c.nodes().Routes().Node("n2").Replayed(); got >= late.Nodes[1].ReplayLSN {
						t.Errorf("%s: Replay() = %s, which is from before the restart", told, got)
					}
					c.look()
				}
			})
		})
	}
}

// A proven position is valid for one timeline only. A diverged replica may show a higher position
// than the new primary, but on the old timeline.
func TestPositionOfADivergedStandbyProvesNothing(t *testing.T) {
	for name, tt := range map[string]struct {
		alter func(r *topology.Reported)
	}{
		"reported as diverged":         {func(r *topology.Reported) { r.State = "diverged" }},
		"reported as up":               {func(*topology.Reported) {}},
		"reported on the new timeline": {func(r *topology.Reported) { r.Timeline = 2 }},
	} {
		t.Run(name, func(t *testing.T) {
			confer(t, 3, rare, func(c *council) {
				c.Node(2).StopReplay()
				session := helios.WithSession(c.Context(), helios.NewSession())
				for range 5 {
					c.exec(session, c.db, insert)
				}
				c.say(1, "ready", 1) // the position of n3 is proven
				synctest.Wait()
				c.Node(1).Kill()
				c.Promote(c.Node(2))
				c.say(2, "ready", 2, func(b *topology.Bulletin) { tt.alter(&b.Nodes[2]) })
				synctest.Wait()
				if n3, n2 := c.Node(3).Position(), c.Node(2).Position(); n3.LSN <= n2.LSN || n3.Timeline != 1 {
					t.Fatalf("n3 is at %s and n2 at %s, want n3 ahead on timeline 1", n3, n2)
				}
				c.ResetLog()
				err := c.db.QueryRowContext(session, where).Scan(new(string))
				c.wantError("the first read of the session whose writes are lost", err, helios.ErrWriteLost)
				c.exec(session, c.db, insert)
				for range 20 {
					if got := c.node(session, c.db); got != "n2" {
						t.Fatalf("a read after a write ran on %s, want n2", got)
					}
					if got := c.node(helios.WithConsistency(c.Context(), helios.Eventual), c.db); got == "n3" && name != "reported on the new timeline" {
						t.Fatal("a read ran on n3")
					}
				}
			})
		})
	}
}

func TestHeldWriteRunsAsSoonAsAPrimaryIsReported(t *testing.T) {
	for name, write := range map[string]func(c *council){
		"alone": func(c *council) { c.exec(c.Context(), c.db, insert) },
		"a transaction": func(c *council) {
			c.transact(insert)
		},
		"a transaction that reads first": func(c *council) {
			tx, err := c.db.BeginTx(c.Context(), nil)
			if err != nil {
				c.Fatal(err)
			}
			c.node(c.Context(), tx)
			c.exec(c.Context(), tx, insert)
			if err := tx.Commit(); err != nil {
				c.Errorf("Commit() = %v", err)
			}
		},
		"a strong read": func(c *council) {
			c.node(helios.WithConsistency(c.Context(), helios.Strong), c.db)
			c.exec(c.Context(), c.db, insert)
		},
	} {
		t.Run(name, func(t *testing.T) {
			confer(t, 3, rare, func(c *council) {
				begun := time.Now()
				c.say(1, "ready", 1, holding)
				synctest.Wait()
				wait := later(time.Second, func() {
					c.Node(1).Shutdown()
					c.say(2, "fenced", 0)
					time.Sleep(137 * time.Millisecond)
					c.Promote(c.Node(2))
					c.say(2, "ready", 2)
				})
				write(c)
				wait()
				synctest.Wait()
				first := time.Time{}
				for _, e := range c.Log() {
					if first.IsZero() && !isProbe(e.SQL) {
						first = e.At
					}
				}
				if got := first.Sub(begun); got < 1137*time.Millisecond || got > 1137*time.Millisecond+3*trip/2 {
					t.Errorf("the first statement ran after %v, want within a round trip or two of 1.137s; log:\n%s", got, c.told())
				}
				c.wantExecuted(insert, "n2")
				if got := c.cluster.Stats().Retries; got != 0 {
					t.Errorf("%d retries, want none", got)
				}
			})
		})
	}
}

func TestHeldWriteRunsOnTheSamePrimaryAfterTheHold(t *testing.T) {
	confer(t, 2, rare, func(c *council) {
		changes := c.cluster.Stats().PrimaryChanges
		c.say(1, "ready", 1, holding)
		synctest.Wait()
		wait := later(300*time.Millisecond, func() { c.say(2, "ready", 1) })
		c.within(300*time.Millisecond+trip, "the write", func() { c.exec(c.Context(), c.db, insert) })
		wait()
		c.wantExecuted(insert, "n1")
		if got := c.cluster.Stats().PrimaryChanges - changes; got != 0 {
			t.Errorf("%d changes of the primary, want none", got)
		}
	})
}

func TestHoldEndsWithFailoverWaitOrTheContext(t *testing.T) {
	confer(t, 2, rare+"&failover_wait=3s", func(c *council) {
		c.say(1, "ready", 1, holding)
		synctest.Wait()
		c.within(3*time.Second, "the write", func() {
			_, err := c.db.ExecContext(c.Context(), insert)
			c.wantError("Exec", err, helios.ErrNoPrimary)
			c.wantError("Exec", err, engine.ErrWritesOnHold)
			if !helios.SafeToRetry(err) {
				t.Error("SafeToRetry is false for a write that was on hold")
			}
		})
		ctx, cancel := context.WithTimeout(c.Context(), time.Second)
		defer cancel()
		c.within(time.Second, "the write", func() {
			_, err := c.db.ExecContext(ctx, insert)
			c.wantError("Exec", err, context.DeadlineExceeded)
		})
		c.wantExecuted(insert)
	})
}

func TestOpenTransactionContinuesDuringAHold(t *testing.T) {
	confer(t, 2, rare, func(c *council) {
		tx, err := c.db.BeginTx(c.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		c.exec(c.Context(), tx, insert)
		c.say(1, "ready", 1, holding)
		synctest.Wait()
		c.exec(c.Context(), tx, insert)
		if got := c.node(helios.Primary(c.Context()), c.db); got != "n1" { // a read on the primary is not held
			t.Errorf("the read ran on %s, want n1", got)
		}
		if err := tx.Commit(); err != nil {
			t.Errorf("Commit() = %v", err)
		}
		c.wantExecuted(insert, "n1", "n1")
	})
}

// While companions have writes on hold, a write that still waits for a connection is held too.
func TestWriteThatWaitsForAConnectionIsHeld(t *testing.T) {
	confer(t, 2, rare+"&pool_max_conns=1", func(c *council) {
		tx, err := c.db.BeginTx(c.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		c.exec(c.Context(), tx, insert)
		waitWrite := later(0, func() { c.exec(c.Context(), c.db, insert) })
		synctest.Wait()
		c.say(1, "ready", 1, holding)
		synctest.Wait()
		if err := tx.Commit(); err != nil {
			t.Errorf("Commit() = %v", err)
		}
		time.Sleep(time.Second)
		c.wantExecuted(insert, "n1")
		c.Node(1).Shutdown()
		c.Promote(c.Node(2))
		c.say(2, "ready", 2)
		waitWrite()
		c.wantExecuted(insert, "n1", "n2")
	})
}

// A frozen primary sends nothing and closes no connection. Statements there end when there is a
// new primary, and never with success.
func TestNewEpochEndsStatementsOnTheFormerPrimary(t *testing.T) {
	confer(t, 3, rare, func(c *council) {
		tx, err := c.db.BeginTx(c.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		c.exec(c.Context(), tx, insert)
		c.exec(c.Context(), c.db, insert) // on a second connection
		c.Node(1).Hang()
		begun := time.Now()
		write := make(chan error, 1)
		commit := make(chan error, 1)
		waitWrite := later(0, func() {
			_, err := c.db.ExecContext(c.Context(), insert)
			write <- err
		})
		waitCommit := later(0, func() { commit <- tx.Commit() })
		time.Sleep(700 * time.Millisecond)
		c.say(2, "fenced", 0)
		time.Sleep(100 * time.Millisecond)
		c.Promote(c.Node(2))
		c.say(2, "ready", 2)
		c.wantError("the write", <-write, helios.ErrOutcomeUnknown)
		if took := time.Since(begun); took != 800*time.Millisecond {
			t.Errorf("the write ended after %v, want 800ms", took)
		}
		if err := <-commit; !errors.Is(err, helios.ErrNotCommitted) && !errors.Is(err, helios.ErrOutcomeUnknown) {
			t.Errorf("Commit() = %v, want ErrNotCommitted or ErrOutcomeUnknown", err)
		}
		waitWrite()
		waitCommit()
		c.ResetLog()
		c.exec(c.Context(), c.db, insert)
		c.Node(1).Resume()
		c.say(2, "ready", 2, func(b *topology.Bulletin) { b.Nodes[0].Age = time.Second })
		for range 20 {
			c.exec(c.Context(), c.db, insert)
			c.node(c.Context(), c.db)
		}
		for _, e := range c.Log() {
			if e.Node == "n1" && !isProbe(e.SQL) && strings.Contains(e.SQL, "INSERT") && e.At.Sub(begun) > 900*time.Millisecond {
				t.Errorf("%s ran on n1 at %v", e.SQL, e.At.Sub(begun))
			}
		}
		if got := c.cluster.Status().Nodes[0].State; got != "refused" && got != "down" {
			t.Errorf("n1 is %s, want refused or down", got)
		}
	})
}

// The driver uses the new primary after the first bulletin of the new epoch, without a probe.
func TestNewPrimaryIsUsedAtOnceOverAnOpenConnection(t *testing.T) {
	confer(t, 3, rare, func(c *council) {
		opened := c.Node(2).Counters().Opened
		c.Node(1).Kill()
		c.Promote(c.Node(2))
		c.say(2, "ready", 2)
		synctest.Wait()
		if got := c.cluster.Status().Primary; got != "n2:5432" {
			t.Fatalf("the primary is %q, want n2", got)
		}
		c.exec(c.Context(), c.db, insert)
		c.wantExecuted(insert, "n2")
		if got := c.Node(2).Counters().Opened - opened; got != 0 {
			t.Errorf("%d new connections to n2, want none because one was open", got)
		}
	})
}

// After an orderly stop of the primary, the bulletin about the new primary may arrive before the
// answer to the last commit on the old primary.
func TestCommitThatTheNewPrimaryHasIsNotLost(t *testing.T) {
	confer(t, 2, rare, func(c *council) {
		c.Node(1).Shutdown()
		began := c.Promote(c.Node(2))
		c.say(2, "ready", 2)
		synctest.Wait()
		for _, tt := range []struct {
			lsn  wal.LSN
			want error
		}{{began, nil}, {began + 1, helios.ErrWriteLost}} {
			session := helios.NewSession()
			call := &pool.Call{CommitTimeline: 1, CommitLSN: tt.lsn}
			err := c.ledger().Committed(c.nodes().Routes().Node("n1"), stateOf(session), call, ledger.Question{})
			if !errors.Is(err, tt.want) || (err == nil) != (session.Token().LSN == tt.lsn) {
				t.Errorf("a commit at %s on timeline 1, which ends at %s: %v, token %v", tt.lsn, began, err, session.Token())
			}
		}
	})
}

func TestBulletinOfAnEarlierEpochIsIgnored(t *testing.T) {
	confer(t, 3, rare, func(c *council) {
		old := c.picture(1, "ready", 1)
		c.Promote(c.Node(2))
		c.say(2, "ready", 2)
		synctest.Wait()
		for _, companion := range c.companions {
			old.Term, old.Seq = 9, c.seq+100 // as from a new leader that has not applied all log entries yet
			companion.Say(old)
		}
		synctest.Wait()
		for range 5 {
			c.exec(c.Context(), c.db, insert)
		}
		c.wantExecuted(insert, "n2", "n2", "n2", "n2", "n2")
	})
}

func TestProbesAreEnoughWithoutCompanions(t *testing.T) {
	confer(t, 3, "lsn=eager", func(c *council) {
		c.say(1, "ready", 1, holding)
		synctest.Wait()
		for _, companion := range c.companions {
			companion.Refuse(true)
		}
		c.within(2*time.Second+trip, "a held write after the companions have stopped", func() {
			c.exec(c.Context(), c.db, insert)
		})
		if got := c.cluster.Status().Companion; got.Heard || got.Hold || got.Epoch != 1 || got.Reason == "" {
			t.Errorf("Status().Companion = %+v", got)
		}
		c.Node(1).Kill()
		c.Promote(c.Node(2))
		c.exec(c.Context(), c.db, insert)
		c.wantExecuted(insert, "n1", "n2")
		c.companions[2].Refuse(false)
		c.say(2, "ready", 2)
		time.Sleep(5 * time.Second)
		synctest.Wait()
		if got := c.cluster.Status().Companion; !got.Heard || got.Epoch != 2 || got.Address != "c3:7101" {
			t.Errorf("Status().Companion = %+v, want c3 with epoch 2", got)
		}
	})
}

func TestBulletinReachesAHundredDriversAtOnce(t *testing.T) {
	t.Parallel() // one of the slowest tests
	synctest.Test(t, func(t *testing.T) {
		c := convene(t, 3)
		defer c.end()
		c.say(1, "ready", 1)
		var drivers []*council
		for range 100 {
			d := &council{stage: &stage{T: t, Cluster: c.Cluster}, companions: c.companions}
			d.open(rare+"&companion="+c.list(), helios.WithDialFunc(c.dial))
			drivers = append(drivers, d)
		}
		var heard sync.WaitGroup
		c.Promote(c.Node(3))
		said := time.Now()
		for _, d := range drivers {
			heard.Go(func() {
				for d.nodes().Routes().Primary != d.nodes().Routes().Node("n3") {
					<-d.nodes().Routes().Replaced
				}
				if took := time.Since(said); took != 0 {
					t.Errorf("a driver needed %v, want 0s", took)
				}
			})
		}
		c.say(2, "ready", 3)
		heard.Wait()
		for _, d := range drivers {
			if err := d.db.Close(); err != nil {
				t.Error(err)
			}
		}
		time.Sleep(trip)
		synctest.Wait()
	})
}

// Clients notice a switchover under load only as a pause.
func TestSwitchoverCausesNoErrors(t *testing.T) {
	t.Parallel() // one of the slowest tests
	confer(t, 3, "lsn=eager", func(c *council) {
		stop := make(chan struct{})
		var clients sync.WaitGroup
		for i := range 8 {
			clients.Go(func() { c.live(i, stop) })
		}
		for epoch := uint64(2); epoch < 5; epoch++ {
			from, to := int(epoch)%2+1, int(epoch+1)%2+1
			if c.Node(from) != c.Primary() {
				from, to = to, from
			}
			time.Sleep(time.Second)
			c.say(epoch-1, "ready", from, holding)
			time.Sleep(3 * trip) // meanwhile the running statements end
			c.Node(from).Shutdown()
			c.say(epoch, "fenced", 0)
			time.Sleep(70 * time.Millisecond)
			c.Promote(c.Node(to))
			c.say(epoch, "ready", to)
			time.Sleep(200 * time.Millisecond)
			c.Node(from).Follow(c.Node(to))
			c.Node(from).Start()
			c.say(epoch, "ready", to)
		}
		close(stop)
		clients.Wait()
	})
}

// live() is the work of one client: it writes, and reads its own writes, until stop is closed.
func (c *council) live(i int, stop <-chan struct{}) {
	ctx := helios.WithSession(c.Context(), helios.NewSession())
	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(20+i) * time.Millisecond):
		}
		before := c.Primary().Position().LSN
		if _, err := c.db.ExecContext(ctx, insert); err != nil {
			c.Errorf("the write of client %d: %v", i, err)
			return
		}
		var seen int64
		if err := c.db.QueryRowContext(ctx, visible).Scan(&seen); err != nil || wal.LSN(seen) < before {
			c.Errorf("the read of client %d: %v; it saw %s, but the client's write is after %s", i, err, wal.LSN(seen), before)
			return
		}
	}
}

func TestExplainAndStatusDescribeTheCompanion(t *testing.T) {
	confer(t, 2, rare, func(c *council) {
		time.Sleep(40 * time.Millisecond)
		route, err := c.cluster.Explain(c.Context(), insert)
		if want := " says epoch 1, heard 40ms ago"; err != nil || !strings.HasSuffix(route.Companion, want) {
			t.Errorf("Explain() = %+v, %v; want %q at the end", route, err, want)
		}
		st := c.cluster.Status().Companion
		if st.Address == "" || st.Name != st.Address || !st.Heard || st.Hold || st.Bulletins == 0 {
			t.Errorf("Status().Companion = %+v", st)
		}
		c.say(1, "ready", 1, holding)
		synctest.Wait()
		if st := c.cluster.Status().Companion; !st.Hold || !strings.Contains(st.String(), "writes wait") {
			t.Errorf("Status().Companion = %+v", st)
		}
	})
	play(t, 2, rare, func(s *stage) {
		if st := s.cluster.Status().Companion; st != nil {
			t.Errorf("without companions Status().Companion = %+v", st)
		}
	})
}
