package restart

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/topology"
)

// A Decision is what the leader does next. The zero Decision means to wait.
type Decision struct {
	// Change is to be committed; nil if there is none.
	Change *failover.RestartChange
	// Check names the node whose step Change begins. If the node objects to a stop, the leader decides
	// again with [Cluster.Objections].
	Check string
	// Stop is the step of a replica whose server is to be stopped now; nil if there is none.
	Stop *failover.RestartStep
}

// maxAttempts is how often a switchover begins if it is cancelled before the primary stops. That costs
// only a checkpoint, and a node that is slow for a moment is enough to cause it.
const maxAttempts = 3

// Next decides how the running order of c.State continues. waited is the time since a step has last
// begun or ended, or since this leader has first seen the order.
func Next(c Cluster, waited time.Duration) Decision {
	t := turn{Cluster: c, order: successor(c.State.Restart), at: c.State.Restart.Current(), waited: waited}
	switch {
	case c.State.Phase != failover.PhaseReady || c.State.Switchover != nil:
		return t.wait("the primary is changing")
	case c.absent(c.State.Primary) != nil:
		return t.wait(c.absent(c.State.Primary).Why)
	case t.at < 0:
		return t.finish()
	case t.step().Status == failover.RestartPlanned:
		return t.begin()
	}
	return t.watch()
}

// Cancel returns the change that ends a running order. A server that is being restarted still comes back.
func Cancel(o *failover.Restart, by string) *failover.RestartChange {
	next := successor(o)
	next.Status, next.Reason = failover.RestartCancelled, "cancelled by "+cmp.Or(by, "an operator")
	if at := o.Current(); at >= 0 && next.Steps[at].Status == failover.RestartRunning {
		next.Steps[at].Status = failover.RestartCancelled
	}
	return &failover.RestartChange{Restart: next}
}

// successor returns a copy of o as its next revision.
func successor(o *failover.Restart) failover.Restart {
	next := *o
	next.Revision, next.Reason, next.Steps = o.Revision+1, "", slices.Clone(o.Steps)
	return next
}

// A turn is one call of Next.
type turn struct {
	Cluster

	order  failover.Restart // the next revision
	at     int              // index of the current step; -1 if none is left
	waited time.Duration
}

func (t *turn) step() *failover.RestartStep { return &t.order.Steps[t.at] }

func (t *turn) commit() Decision { return Decision{Change: &failover.RestartChange{Restart: t.order}} }

// quietFor is how long a step may take before the log records what it waits for.
const quietFor = 2 * time.Second

// wait waits for a cause to pass, and ends the order when its time limit is over.
func (t *turn) wait(why string) Decision {
	switch {
	case t.waited >= t.order.Limit && t.at >= 0 && t.step().Status == failover.RestartRunning:
		return t.fail(fmt.Sprintf("%s is not back after %v: %s", t.step().Node, t.order.Limit, why))
	case t.waited >= t.order.Limit:
		return t.fail(fmt.Sprintf("gave up after %v: %s", t.order.Limit, why))
	case t.waited < quietFor || why == t.State.Restart.Reason:
		return Decision{}
	}
	t.order.Reason = why
	return t.commit()
}

// fail ends the order. The later steps stay planned.
func (t *turn) fail(why string) Decision {
	t.order.Status, t.order.Reason = failover.RestartFailed, why
	if t.at >= 0 && t.step().Status == failover.RestartRunning {
		t.step().Status = failover.RestartFailed
	}
	return t.commit()
}

// misplanned reports whether a step was planned for another role than its node has.
func (t *turn) misplanned(s failover.RestartStep) bool {
	return s.Status != failover.RestartSkipped && (s.Method == failover.RestartReplica) == (s.Node == t.State.Primary)
}

// begin begins the current step if nothing speaks against it.
func (t *turn) begin() Decision {
	if slices.ContainsFunc(t.order.Steps[t.at:], t.misplanned) {
		return t.replan()
	}
	step := t.step()
	if step.Method == failover.RestartSwitchover && t.switchoverLoses() { // since the order was planned
		step.Method = failover.RestartInPlace
	}
	r := t.Reports[step.Node]
	why := t.obstacle(t.order, *step, t.now(t.order))
	// A replica learns from the WAL that its primary's limit is lower.
	if why == nil && step.Method == failover.RestartReplica && lowers(r, step.Settings) && !t.delayed(step.Node) {
		why = t.behind(step.Node, t.order.Mark)
	}
	if why == nil && step.Method != failover.RestartReplica && !t.order.Force {
		why = t.tooLow(nil)
	}
	if why != nil {
		return t.wait(why.Why)
	}
	step.Status, step.StartedAt, step.Epoch = failover.RestartRunning, r.StartedAt, t.State.Epoch
	step.Attempts++
	t.order.Mark = t.primary().LSN
	d := t.commit()
	d.Check = step.Node
	if step.Method != failover.RestartReplica {
		d.Change.Primary = step.Method
	}
	return d
}

// replan arranges the remaining steps again, after the primary has changed in another way than planned.
func (t *turn) replan() Decision {
	var nodes []string
	for _, s := range t.order.Steps[t.at:] {
		nodes = append(nodes, s.Node)
	}
	steps, why := t.arrange(t.order, nodes)
	if why != nil {
		return t.wait(why.Why)
	}
	t.order.Steps = append(t.order.Steps[:t.at], steps...)
	return t.commit()
}

// watch ends the running step when its server is back.
func (t *turn) watch() Decision {
	step := t.step()
	why := t.absent(step.Node)
	switch loss := t.loss(); {
	case t.staysClosed():
		return t.fail(step.Node + " was restarted, but admits no session yet. If a transaction with more than 64 subtransactions was open, " +
			"a delayed replica admits none until it has replayed the end of that transaction: wait for its delay of " + t.Reports[step.Node].ApplyDelay)
	case t.unstoppable(t.order, step.Node) == nil && t.Reports[step.Node].StartedAt.Equal(step.StartedAt):
		return t.notStopped()
	case why != nil:
	case loss != "":
		return t.fail(loss)
	case step.Node != t.State.Primary && !t.delayed(step.Node):
		why = t.behind(step.Node, t.order.Mark)
	}
	if why != nil {
		return t.wait(why.Why)
	}
	step.Status, t.order.Mark = failover.RestartDone, t.primary().LSN
	return t.commit()
}

// openingLimit is the least time that a delayed replica gets to admit sessions.
const openingLimit = 30 * time.Second

// staysClosed reports whether the step's server is a delayed replica that has been starting for too long. It may
// need its whole delay (hot-standby.html), so the order waits only for a tenth of its limit.
func (t *turn) staysClosed() bool {
	r := t.Reports[t.step().Node]
	failing := slices.ContainsFunc(r.Problems, func(p topology.Problem) bool { return p.Code == "postgres_ended" })
	starts := r.ApplyDelay != "" && r.Postgres == failover.ServerStarting && !failing && !t.refuses(t.step().Node)
	return starts && t.waited >= min(t.order.Limit, max(openingLimit, t.order.Limit/10))
}

// loss returns what the restart of the primary has lost against the plan; "" if it went as planned.
func (t *turn) loss() string {
	step, s := t.step(), t.State
	at := slices.IndexFunc(s.History, func(h failover.Transition) bool { return h.Epoch == step.Epoch+1 && h.Planned })
	if at < 0 || step.Method == failover.RestartReplica {
		return ""
	}
	switch stop := s.History[at]; {
	case stop.To == step.Node && len(stop.Sealed) == 0: // only a clean shutdown has a position
		return fmt.Sprintf("%s has not confirmed a clean shutdown, so its unlogged tables may be empty: %s", step.Node, stop.Reason)
	case stop.InPlace && s.Primary != step.Node:
		return fmt.Sprintf("%s was replaced by %s, which lacks the rows of its unlogged tables and its replication slots: %s",
			step.Node, s.Primary, s.History[len(s.History)-1].Reason)
	}
	return ""
}

// notStopped continues a running step whose old server is still up.
func (t *turn) notStopped() Decision {
	step, s := t.step(), t.State
	switch isPrimary := step.Node == s.Primary; {
	case step.Method == failover.RestartReplica && !isPrimary:
		if why := t.obstacle(t.order, *step, t.now(t.order)); why != nil {
			return t.wait(why.Why)
		}
		if t.waited >= t.order.Limit {
			return t.wait("it has not stopped")
		}
		return Decision{Stop: step}
	case !isPrimary:
		return t.wait(step.Node + " has not stopped")
	case step.Method == failover.RestartReplica: // a failover has promoted it
	case s.Epoch != step.Epoch:
		return t.fail(fmt.Sprintf("%s was not restarted: %s", step.Node, s.History[len(s.History)-1].Reason))
	case step.Attempts >= maxAttempts:
		return t.fail(fmt.Sprintf("%s was not restarted: %s", step.Node, s.Cancelled))
	}
	step.Status = failover.RestartPlanned
	return t.commit()
}

// finish ends an order that has no steps left. It fails if a setting for which a server was restarted
// still waits. A delayed replica lowers its limits only after the delay, so it does not count.
func (t *turn) finish() Decision {
	for _, step := range t.order.Steps {
		left := slices.DeleteFunc(Pending(t.Reports[step.Node], t.primary()), func(name string) bool { return !slices.Contains(step.Settings, name) })
		if len(left) == 0 || t.delayed(step.Node) {
			continue
		}
		why := fmt.Sprintf("%s was restarted, but still waits for a restart: %s", step.Node, strings.Join(left, ", "))
		if step.Node == t.State.Primary && lowers(t.primary(), left) {
			why += "; a primary keeps its limits if it has prepared transactions, or was not shut down cleanly"
		}
		return t.fail(why)
	}
	t.order.Status = failover.RestartDone
	return t.commit()
}
