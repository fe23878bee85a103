package restart

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/topology"
)

const (
	connections = "max_connections"
	locks       = "max_locks_per_transaction"
)

// A world is a cluster whose servers follow the decisions. n1 is its first primary.
type world struct {
	Cluster
	t *testing.T
}

func newWorld(t *testing.T, nodes int) *world {
	w := &world{t: t, Cluster: Cluster{Reports: map[string]failover.Report{}, Objections: map[string]string{}, State: &failover.State{
		Epoch: 1, Phase: failover.PhaseReady, Primary: "n1", Settings: failover.DefaultSettings(), History: []failover.Transition{{Epoch: 1}},
	}}}
	for i := range nodes {
		name := fmt.Sprint("n", i+1)
		w.State.Members = append(w.State.Members, failover.Member{Name: name})
		w.Reports[name] = failover.Report{
			Node: name, Epoch: 1, Postgres: failover.ServerUp, Primary: i == 0, Streaming: i > 0, LSN: 1000, ReplayLSN: 1000, StartedAt: time.Unix(1, 0),
			NextStart: &failover.NextStart{Limits: map[string]failover.Limit{connections: {Running: 100, Configured: 100}, locks: {Running: 64, Configured: 64}}},
		}
	}
	return w
}

func (w *world) edit(nodes string, change func(*failover.Report)) {
	for name := range strings.FieldsSeq(nodes) {
		r := w.Reports[name]
		change(&r)
		w.Reports[name] = r
	}
}

func (w *world) configure(nodes, limit string, value int) {
	w.edit(nodes, func(r *failover.Report) {
		r.NextStart.Limits[limit] = failover.Limit{Running: r.NextStart.Limits[limit].Running, Configured: value}
	})
}

func (w *world) set(nodes, setting string) {
	w.edit(nodes, func(r *failover.Report) { r.NextStart.Pending = append(r.NextStart.Pending, setting) })
}

func (w *world) semisync(members ...string) {
	w.State.Settings.Mode, w.State.SyncSet = failover.Semisync, failover.SyncSet{Members: members, K: 1}
}

func (w *world) down(nodes string) {
	w.edit(nodes, func(r *failover.Report) { r.Postgres, r.Streaming = failover.ServerDown, false })
}

// start starts a server as its companion would: a replica gets at least its primary's limits.
func (w *world) start(node string) {
	w.edit(node, func(r *failover.Report) {
		r.Postgres, r.StartedAt, r.NextStart.Pending = failover.ServerUp, r.StartedAt.Add(time.Second), nil
		r.Primary, r.Streaming = node == w.State.Primary, node != w.State.Primary
		for name, limit := range r.NextStart.Limits {
			limit.Running = limit.Configured
			if !r.Primary {
				limit.Running = max(limit.Running, limitsOf(w.primary())[name].Running)
			}
			r.NextStart.Limits[name] = limit
		}
	})
}

// elect ends an epoch, and makes a node the primary of the next.
func (w *world) elect(node string) {
	w.State.Epoch, w.State.Primary, w.State.Switchover = w.State.Epoch+1, node, nil
	for name := range w.Reports {
		w.edit(name, func(r *failover.Report) { r.Epoch, r.Primary, r.Streaming = w.State.Epoch, name == node, name != node })
	}
}

func (w *world) apply(change *failover.RestartChange) {
	w.t.Helper()
	next, err := w.State.Apply(failover.Command{Restart: change})
	if err != nil {
		w.t.Fatalf("Apply(%+v): %v", change, err)
	}
	w.State = next
}

func (w *world) order(o failover.Restart) *Refusal {
	w.t.Helper()
	o.ID, o.Limit = fmt.Sprint(w.State.Restart), time.Minute
	o, why := Plan(o, w.Cluster)
	if why == nil {
		w.apply(&failover.RestartChange{Restart: o})
	}
	return why
}

// decide takes one decision, and commits its change.
func (w *world) decide(waited time.Duration) Decision {
	w.t.Helper()
	d := Next(w.Cluster, waited)
	if d.Change != nil {
		w.apply(d.Change)
	}
	return d
}

// play carries out the order with servers that come back at once, and returns the restarts. It fails if
// a replica ever has a lower limit than its primary.
func (w *world) play() string {
	w.t.Helper()
	var did []string
	for turns := 0; w.State.Restart.Running(); turns++ {
		if turns > 50 {
			w.t.Fatalf("the order does not end: %+v", w.State.Restart)
		}
		switch d, old := w.decide(time.Duration(turns)*time.Second), w.State.Primary; {
		case d.Stop != nil:
			did = append(did, d.Stop.Node)
			w.start(d.Stop.Node)
		case w.State.Switchover != nil:
			next := w.State.Switchover.To
			if next == "" {
				next = w.replicas()[0].Name
			}
			did = append(did, old+">"+next)
			w.elect(next)
			w.start(old)
		}
		for _, m := range w.replicas() {
			for name, limit := range limitsOf(w.Reports[m.Name]) {
				if limit.Running < limitsOf(w.primary())[name].Running {
					w.t.Fatalf("after %v, %s has a lower %s than its primary", did, m.Name, name)
				}
			}
		}
	}
	return strings.Join(did, " ")
}

func (w *world) wantEnd(status failover.RestartStatus, reason string) {
	w.t.Helper()
	if o := w.State.Restart; o.Status != status || !strings.Contains(o.Reason, reason) {
		w.t.Errorf("the order is %s: %q; want %s: %q", o.Status, o.Reason, status, reason)
	}
}

var (
	all         = failover.Restart{}
	onlyPending = failover.Restart{Pending: true}
)

func TestOrderOfRestarts(t *testing.T) {
	const each = "n1 n2 n3"
	for name, tt := range map[string]struct {
		nodes int
		given func(*world)
		order failover.Restart
		want  string // n1>n2 is a switchover, and n1>n1 a restart in place
	}{
		"all":                              {3, func(*world) {}, all, "n2 n3 n1>n2"},
		"all, in place":                    {3, func(*world) {}, failover.Restart{InPlace: true}, "n2 n3 n1>n1"},
		"a replica":                        {3, func(*world) {}, failover.Restart{Node: "n3"}, "n3"},
		"the primary":                      {3, func(*world) {}, failover.Restart{Node: "n1"}, "n1>n2"},
		"a single node":                    {1, func(*world) {}, all, "n1>n1"},
		"two nodes, by force":              {2, func(w *world) { w.semisync("n2") }, failover.Restart{Force: true}, "n2 n1>n2"},
		"nothing is pending":               {3, func(*world) {}, onlyPending, ""},
		"a setting on all":                 {3, func(w *world) { w.set(each, "shared_buffers") }, onlyPending, "n2 n3 n1>n2"},
		"a setting on a replica":           {3, func(w *world) { w.set("n3", "shared_buffers") }, onlyPending, "n3"},
		"a setting on the primary":         {3, func(w *world) { w.set("n1", "shared_buffers") }, onlyPending, "n1>n1"},
		"raise":                            {3, func(w *world) { w.configure(each, connections, 200) }, onlyPending, "n2 n3 n1>n2"},
		"lower":                            {3, func(w *world) { w.configure(each, connections, 50) }, onlyPending, "n1>n1 n2 n3"},
		"lower on the primary":             {3, func(w *world) { w.configure("n1", connections, 50) }, onlyPending, "n1>n1"},
		"lower on a replica":               {3, func(w *world) { w.configure("n2", connections, 50) }, onlyPending, ""},
		"lower, and restart all":           {3, func(w *world) { w.configure(each, connections, 50) }, all, "n2 n3 n1>n1 n2 n3"},
		"lower one, raise another":         {3, func(w *world) { w.configure(each, connections, 50); w.configure(each, locks, 99) }, onlyPending, "n2 n3 n1>n1 n2 n3"},
		"the only replica is no candidate": {2, func(w *world) { w.State.Members[1].NoCandidate = true }, all, "n2 n1>n1"},
		"a node in maintenance is down":    {4, func(w *world) { w.State.Members[3].Maintenance = true; w.down("n4") }, all, "n2 n3 n1>n2"},
		"a delayed replica is not waited for": {4, func(w *world) {
			w.edit("n4", func(r *failover.Report) { r.ApplyDelay, r.ReplayLSN = "1h", 1 })
		}, all, "n2 n3 n4 n1>n2"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, tt.nodes)
			tt.given(w)
			if why := w.order(tt.order); why != nil {
				t.Fatalf("refused: %v", why)
			}
			if got := w.play(); got != tt.want {
				t.Errorf("restarts = %q, want %q", got, tt.want)
			}
			w.wantEnd(failover.RestartDone, "")
			if tt.order.Node != "" {
				return
			}
			if why := w.order(onlyPending); why != nil || w.play() != "" {
				t.Errorf("a second order: %v, %+v; want nothing to do", why, w.State.Restart)
			}
		})
	}
}

func TestRefusals(t *testing.T) {
	replica, primary := failover.Restart{Node: "n2"}, failover.Restart{Node: "n1"}
	for want, tt := range map[string]struct {
		nodes int
		given func(*world)
		order failover.Restart
	}{
		"commits would wait while n2 restarts: they need 1 other replicas, and 0 are available (PostgreSQL of n3 is down)": {3, func(w *world) { w.semisync("n2"); w.down("n3") }, replica},
		"no failover would be possible while n2 restarts":                                                                  {2, func(*world) {}, all},
		"take over (the companion of n3 does not answer)":                                                                  {3, func(w *world) { delete(w.Reports, "n3") }, replica},
		"no replica can take over from n1":                                                                                 {3, func(w *world) { w.down("n2 n3") }, primary},
		"commits would wait while n1 restarts":                                                                             {3, func(w *world) { w.semisync("n2"); w.down("n3") }, primary},
		"no failover would be possible while n1 restarts":                                                                  {2, func(*world) {}, primary},
		"n2 is not up: no memory": {3, func(w *world) {
			w.edit("n2", func(r *failover.Report) {
				r.Postgres, r.Problems = failover.ServerStarting, []topology.Problem{{Code: "postgres_ended", What: "no memory"}}
			})
		}, replica},
		"PostgreSQL of n4 is down":                    {4, func(w *world) { w.down("n4") }, onlyPending},
		"n3 is not stopped: a wrong line":             {3, func(w *world) { w.Objections["n3"] = "a wrong line" }, failover.Restart{Force: true}},
		"a restart would resume it":                   {3, func(w *world) { w.edit("n2", func(r *failover.Report) { r.Paused = true }) }, replica},
		"the configuration of the replica n3 has 100": {3, func(w *world) { w.configure("n1 n2", connections, 200) }, onlyPending},
		"the replica n2 still runs with 100":          {3, func(w *world) { w.configure("n1 n2 n3", connections, 200) }, primary},
		"the primary is changing":                     {3, func(w *world) { w.State.Phase = failover.PhaseFenced }, all},
		"n2 is not a member with a PostgreSQL server": {3, func(w *world) { w.State.Members[1].Witness = true }, replica},
	} {
		w := newWorld(t, tt.nodes)
		tt.given(w)
		if why := w.order(tt.order); why == nil || !strings.Contains(why.Why, want) {
			t.Errorf("refusal = %v, want %q", why, want)
		}
	}
}

// begun returns a world of three nodes whose first step has begun.
func begun(t *testing.T, o failover.Restart) *world {
	t.Helper()
	w := newWorld(t, 3)
	if why := w.order(o); why != nil {
		t.Fatal(why)
	}
	if d := w.decide(0); d.Check == "" {
		t.Fatalf("first decision = %+v, want the beginning of a step", d)
	}
	return w
}

// wantWait checks that the order stops no server, and records the reason.
func (w *world) wantWait(reason string) {
	w.t.Helper()
	if d := w.decide(quietFor); d.Stop != nil || d.Check != "" {
		w.t.Errorf("decision = %+v, want to wait for %q", d, reason)
	}
	w.wantEnd(failover.RestartRunning, reason)
}

func TestTheNextReplicaWaitsUntilTheLastCatchesUpAndConfirmsCommits(t *testing.T) {
	w := begun(t, all)
	w.semisync("n3")
	w.down("n2")
	w.wantWait("PostgreSQL of n2 is down")
	w.start("n2")
	w.edit("n2", func(r *failover.Report) { r.ReplayLSN = 999 })
	w.wantWait("n2 has not caught up")
	w.edit("n2", func(r *failover.Report) { r.ReplayLSN = 1000 })
	w.decide(0)
	w.wantWait("n2 does not confirm commits yet")
	w.semisync("n2", "n3")
	if got, want := w.play(), "n3 n1>n2"; got != want {
		t.Errorf("restarts = %q, want %q", got, want)
	}
}

func TestAReplicaIsNotStoppedIfAnotherFailsFirst(t *testing.T) {
	w := begun(t, all)
	w.down("n3")
	w.wantWait("no failover would be possible while n2 restarts")
}

func TestANodeThatDoesNotComeBackEndsTheOrder(t *testing.T) {
	w := begun(t, all)
	w.edit("n2", func(r *failover.Report) { r.Postgres, r.Reason = failover.ServerDown, "no memory" })
	w.decide(time.Minute)
	w.wantEnd(failover.RestartFailed, "n2 is not back after 1m0s: PostgreSQL of n2 is down: no memory")
}

func TestAReplicaLowersItsLimitAfterItHasReplayedThePrimarysRestart(t *testing.T) {
	w := newWorld(t, 3)
	w.configure("n1 n2 n3", connections, 50)
	w.order(onlyPending)
	w.decide(0)
	w.elect("n1")
	w.start("n1")
	w.edit("n1 n3", func(r *failover.Report) { r.LSN, r.ReplayLSN = 2000, 2000 })
	w.decide(0)
	w.wantWait("n2 has not caught up")
}

func TestALimitThatStaysFailsTheOrder(t *testing.T) {
	w := newWorld(t, 1)
	w.configure("n1", connections, 50)
	w.order(onlyPending)
	w.decide(0)
	w.elect("n1")
	w.edit("n1", func(r *failover.Report) { r.StartedAt = time.Unix(2, 0) })
	w.play()
	w.wantEnd(failover.RestartFailed, "n1 was restarted, but still waits for a restart: max_connections")
}

func TestAFailoverChangesTheRemainingSteps(t *testing.T) {
	for next, want := range map[string]string{"n2": "n1 n3 n2>n1", "n3": "n2 n1 n3>n1"} {
		w := begun(t, all)
		w.elect(next)
		if got := w.play(); got != want {
			t.Errorf("restarts after a failover to %s = %q, want %q", next, got, want)
		}
		w.wantEnd(failover.RestartDone, "")
	}
}

func TestACancelledSwitchoverIsTriedThreeTimes(t *testing.T) {
	w := begun(t, failover.Restart{Node: "n1"})
	attempts := 0
	for turns := 0; w.State.Restart.Running() && turns < 20; turns++ {
		if w.State.Switchover != nil {
			attempts++
			w.State.Switchover, w.State.Cancelled = nil, "n2 is slow"
		}
		w.decide(0)
	}
	if attempts != 3 {
		t.Errorf("%d attempts, want 3", attempts)
	}
	w.wantEnd(failover.RestartFailed, "n1 was not restarted: n2 is slow")
}

func TestADecisionFromBeforeACancelHasNoEffect(t *testing.T) {
	w := newWorld(t, 3)
	w.order(failover.Restart{Node: "n1"})
	late := Next(w.Cluster, 0).Change
	w.apply(Cancel(w.State.Restart, "ops"))
	w.wantEnd(failover.RestartCancelled, "cancelled by ops")
	for range 2 { // the second time with the next revision
		if s, err := w.State.Apply(failover.Command{Restart: late}); err == nil {
			t.Errorf("Apply of revision %d = %+v, want a refusal", late.Restart.Revision, s.Restart)
		}
		late.Restart.Revision++
	}
}

func TestALowerLimitIsPendingOnReplicasOnlyIfThePrimaryLowersItToo(t *testing.T) {
	w := newWorld(t, 2)
	w.configure("n2", connections, 50)
	for _, want := range [][]string{nil, {connections}} {
		if got := Pending(w.Reports["n2"], w.primary()); !slices.Equal(got, want) {
			t.Errorf("Pending = %q, want %q", got, want)
		}
		w.configure("n1", connections, 50)
	}
}

func TestAPrimaryKeepsWhatNoReplicaHas(t *testing.T) {
	for name, tt := range map[string]struct {
		has  func(*failover.Report)
		want failover.RestartMethod
	}{
		"nothing":         {func(*failover.Report) {}, failover.RestartSwitchover},
		"a logical slot":  {func(r *failover.Report) { r.BoundSlots = []string{"feed"} }, failover.RestartInPlace},
		"unlogged tables": {func(r *failover.Report) { r.NextStart.Unlogged = true }, failover.RestartInPlace},
	} {
		w := newWorld(t, 3)
		w.set("n1 n2 n3", "shared_buffers")
		w.edit("n1", tt.has)
		o, why := Plan(failover.Restart{Pending: true}, w.Cluster)
		if step, _ := stepOf(o.Steps, "n1"); why != nil || step.Method != tt.want {
			t.Errorf("with %s: the primary restarts by %q, %v; want %q", name, step.Method, why, tt.want)
		}
	}
}

func TestARestartInPlaceIsDoneOnlyAfterACleanShutdown(t *testing.T) {
	stopped := []failover.Sealed{{Node: "n1"}}
	for name, tt := range map[string]struct {
		sealed  []failover.Sealed
		primary string
		status  failover.RestartStatus
		reason  string
	}{
		"clean":               {stopped, "n1", failover.RestartDone, ""},
		"stopped immediately": {nil, "n1", failover.RestartFailed, "unlogged tables may be empty"},
		"replaced":            {stopped, "n2", failover.RestartFailed, "replaced by n2"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 3)
			w.order(failover.Restart{Node: "n1", InPlace: true})
			w.decide(0)
			w.State.History = append(w.State.History, failover.Transition{Epoch: 2, To: "n1", Planned: true, InPlace: true, Sealed: tt.sealed})
			w.elect(tt.primary)
			w.start("n1")
			w.play()
			w.wantEnd(tt.status, tt.reason)
		})
	}
}

func TestASlotThatIsNewerThanTheOrderIsKept(t *testing.T) {
	w := newWorld(t, 3)
	w.order(all)
	w.edit("n1", func(r *failover.Report) { r.BoundSlots = []string{"feed"} })
	if got, want := w.play(), "n2 n3 n1>n1"; got != want {
		t.Errorf("restarts: %s, want %s", got, want)
	}
}

func TestADelayedReplicaThatStaysClosedEndsTheOrder(t *testing.T) {
	w := newWorld(t, 3)
	w.edit("n3", func(r *failover.Report) { r.ApplyDelay = "1h" })
	w.order(failover.Restart{Node: "n3"})
	w.decide(0)
	w.edit("n3", func(r *failover.Report) { r.Postgres = failover.ServerStarting })
	w.decide(openingLimit - time.Second)
	w.wantEnd(failover.RestartRunning, "")
	w.decide(openingLimit)
	w.wantEnd(failover.RestartFailed, "wait for its delay of 1h")
}
