package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/failover/consensus"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/peer"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal/relay"
)

// State implements [api.Cluster].
func (s *Server) State() *failover.State { return s.log.State() }

// Bulletin implements [api.Cluster].
func (s *Server) Bulletin() (*topology.Bulletin, <-chan struct{}) { return s.board.peek() }

// Local implements [api.Cluster].
func (s *Server) Local() failover.Report {
	r := s.node.Picture()
	r.Node = s.cfg.Self.Name
	return r
}

// Leader implements [api.Cluster].
func (s *Server) Leader() (name, addr string) { return s.log.Leader() }

// LeaseRemaining implements [api.Cluster].
func (s *Server) LeaseRemaining() time.Duration { return s.node.LeaseRemaining() }

// Consensus implements [api.Cluster].
func (s *Server) Consensus() api.Consensus {
	term, p := s.log.Term(), s.log.Progress()
	return api.Consensus{Term: term, Committed: p.Committed, Applied: p.Applied, LastContact: p.LastContact}
}

// Lag implements [api.Cluster].
func (s *Server) Lag() any {
	if b, _ := s.board.peek(); b.Term == 0 {
		return nil
	}
	return s.lag.Report()
}

// WAL implements [api.Cluster].
func (s *Server) WAL() (relay.Status, bool) {
	r := s.node.Relay()
	if r == nil {
		return relay.Status{}, false
	}
	return r.Status(), true
}

// Do implements [api.Cluster]. It carries out an operator's order if this companion
// leads, and otherwise forwards it to the leader. When it returns without an error, State
// shows the result.
func (s *Server) Do(ctx context.Context, o api.Order) error {
	before := s.log.State()
	// A leader of an earlier release would drop the field, and report success.
	if o.Settings != nil {
		next, _ := o.Settings.Apply(before.Settings) // the leader refuses invalid settings
		if err := s.requireFormatsOf(ctx, before.Settings, next); err != nil {
			return err
		}
	}
	var forwarded orderAnswer
	err := s.order(ctx, o)
	for range 3 {
		refusal, ok := errors.AsType[*api.Error](err)
		if !ok || refusal.Code != api.CodeNotLeader || refusal.Leader == "" {
			break
		}
		forwarded, err = s.forward(ctx, refusal.Leader, o)
	}
	if refusal, ok := errors.AsType[*api.Error](err); ok && refusal.Code == api.CodeNotLeader {
		return &api.Error{Code: api.CodeNoLeader, Message: refusal.Message, Hint: refusal.Hint}
	}
	if refusal, ok := errors.AsType[*api.Error](err); ok && refusal.Message == emptyOrder && o.Name() != (api.Order{}).Name() {
		leader, _ := s.log.Leader() // it has dropped the field that it does not know
		return refused("upgrade helios on "+leader, "the order %s needs a newer release of helios on %s, which leads the cluster", o.Name(), leader)
	}
	if err != nil {
		return err
	}
	if o.Remove != s.cfg.Self.Name { // a removed member gets no more entries
		if err := s.awaitEntry(ctx, forwarded.Committed); err != nil {
			return err
		}
	}
	s.awaitEffect(ctx, before, o)
	return nil
}

// forward sends an order to the leader. If another companion becomes the leader meanwhile, forward
// still waits two seconds for the answer. A leader whose own node has become the primary gives the
// leadership away before it answers. After two seconds, the former leader is probably frozen.
func (s *Server) forward(ctx context.Context, leader string, o api.Order) (answer orderAnswer, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s.work.Go(func() {
		for changed := 0; ctx.Err() == nil; {
			name, addr := s.log.Leader()
			if addr != "" && addr != leader {
				changed++
			}
			if changed > 20 {
				cancel(fmt.Errorf("the leader has changed to %s, and it is not known whether the order was carried out: check with helios status", name))
			}
			wait.For(ctx, 100*time.Millisecond)
		}
	})
	err = s.callLeader(ctx, leader, peer.PathOrder, o, &answer)
	if err != nil && ctx.Err() != nil {
		return answer, context.Cause(ctx)
	}
	return answer, err
}

// callLeader sends an order or its dry run to the leader. A leader that takes no connection has got nothing, so
// the caller may try again, as if there were no leader. That is so between a leader's end and the next election.
func (s *Server) callLeader(ctx context.Context, leader, path string, o api.Order, answer any) error {
	err := s.peers.Call(ctx, leader, path, o, answer)
	if failed, ok := errors.AsType[*net.OpError](err); ok && failed.Op == "dial" {
		return &api.Error{Code: api.CodeNoLeader, Message: "the leader cannot be reached: " + err.Error(), Hint: majorityHint}
	}
	return err
}

// An orderAnswer is the leader's answer to a forwarded order.
type orderAnswer struct {
	Committed uint64 // the log up to this index contains the order; 0 from earlier releases
}

// handleOrder carries out an order that another companion has forwarded.
func (s *Server) handleOrder(ctx context.Context, o api.Order) (orderAnswer, error) {
	err := s.order(ctx, o)
	return orderAnswer{Committed: s.log.Progress().Committed}, err
}

// refused returns the error for an operator's order that is refused.
func refused(hint, format string, args ...any) error {
	return &api.Error{Code: api.CodeRefused, Message: fmt.Sprintf(format, args...), Hint: hint}
}

// order carries out an operator's order; only the leader can.
func (s *Server) order(ctx context.Context, o api.Order) error {
	if !s.conductor.isLeading() {
		return s.conductor.notLeader()
	}
	state := s.log.State()
	switch {
	case o.Halting != "" && !handsOver(state, o.Halting):
		return refused("", "%s is not the primary, or automatic changes are switched off", o.Halting)
	case o.Switchover != nil:
		return s.switchOver(ctx, o.Switchover.To, o.Switchover.Force)
	case o.Failover != nil:
		return s.failOver(ctx, *o.Failover, o.By)
	case o.Promote != "" && state.Phase == failover.PhaseReady && s.primaryIsUp():
		return s.switchOver(ctx, o.Promote, false)
	case o.Promote != "":
		return s.failOver(ctx, api.Failover{To: o.Promote}, o.By)
	case o.Pause != nil:
		return s.propose(ctx, failover.Command{Pause: o.Pause})
	case o.Maintenance != nil:
		return s.changeMember(ctx, o.Maintenance.Node, func(m *failover.Member) { m.Maintenance = o.Maintenance.On })
	case o.Settings != nil:
		return s.changeSettings(ctx, *o.Settings)
	case o.Restart != nil:
		return s.beginRestart(ctx, *o.Restart, o.By)
	case o.CancelRestart:
		return s.cancelRestart(ctx, o.By)
	case o.Parameters != nil, o.HBA != nil:
		return s.configurer.order(ctx, o)
	case o.Reinit != "":
		return s.reinit(ctx, o.Reinit, o.ForceReinit)
	case o.CancelReinit != "":
		m, _ := state.Member(o.CancelReinit)
		return s.peers.CallMember(ctx, m, peer.PathCancelReinit, empty{}, &empty{})
	case o.IsUpgrade():
		return s.upgrade(ctx, o)
	case o.DismissSlot != "":
		return s.dismissSlot(ctx, o.DismissSlot)
	case o.Remove != "":
		return s.remove(ctx, o.Remove)
	}
	return refused("", emptyOrder)
}

// emptyOrder is also the answer of earlier releases to an order that they do not know.
const emptyOrder = "the order is empty"

// propose commits a command, and returns an error that operators can read.
func (s *Server) propose(ctx context.Context, c failover.Command) error {
	c.At = time.Now()
	err := s.log.Propose(ctx, c)
	if why, ok := errors.AsType[*consensus.RefusedError](err); ok {
		return refusedByLog(why.Err)
	}
	switch {
	case errors.Is(err, consensus.ErrNotLeader):
		return s.conductor.notLeader()
	case errors.Is(err, consensus.ErrLeadershipLost):
		return &api.Error{Code: api.CodeTimeout, Message: "the leader lost its leadership during the order, and its outcome is unknown", Hint: "check with helios status before you repeat it"}
	}
	return err
}

// refusedByLog returns the answer to an order whose command [failover.State.Apply] has rejected.
func refusedByLog(err error) error {
	return refused("", "%s", strings.TrimPrefix(err.Error(), "failover: "))
}

// changeSettings changes some settings and keeps the others.
func (s *Server) changeSettings(ctx context.Context, patch api.SettingsPatch) error {
	unlock, err := s.members.LockChanges(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	now := s.log.State().Settings
	next, err := patch.Apply(now)
	if err != nil {
		return err
	}
	if check := s.cfg.CheckLease; check != nil && next.Lease != now.Lease {
		if err := check(next.Lease); err != nil {
			return refused("", "%s", err)
		}
	}
	if err := s.requireFormatsOf(ctx, now, next); err != nil {
		return err
	}
	return s.propose(ctx, failover.Command{Settings: &next})
}

// changeMember edits a member in the log.
func (s *Server) changeMember(ctx context.Context, node string, edit func(*failover.Member)) error {
	unlock, err := s.members.LockChanges(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	m, ok := s.log.State().Member(node)
	if !ok {
		return &api.Error{Code: api.CodeNoSuchNode, Message: fmt.Sprintf("there is no member %s", node)}
	}
	edit(&m)
	return s.propose(ctx, failover.Command{Join: &m})
}

// primaryIsUp reports whether the primary is up and its disk works, so that a switchover is possible.
func (s *Server) primaryIsUp() bool {
	b, _ := s.board.peek()
	for _, n := range b.Nodes {
		if n.Name == b.Primary {
			stalled := slices.ContainsFunc(n.Problems, func(p topology.Problem) bool { return p.Code == topology.ProblemDiskStalled })
			return n.State == string(failover.ServerUp) && !stalled
		}
	}
	return false
}

// switchOver requests a switchover and waits for its result.
func (s *Server) switchOver(ctx context.Context, to string, force bool) error {
	before := s.log.State()
	// The companion of the new primary may have ended after its last report. Test this first,
	// because during the switchover the cluster has no primary.
	if m, ok := before.Member(to); ok && to != s.cfg.Self.Name && !s.peers.AnswersAs(ctx, m, peer.OrderDial) {
		return refused("start its companion, or name another node", "the companion of %s does not answer", to)
	}
	if err := s.propose(ctx, failover.Command{Switchover: &failover.Switchover{To: to, At: time.Now(), Force: force}}); err != nil {
		return err
	}
	return s.awaitState(ctx, func(now *failover.State) (bool, error) {
		switch {
		case now.Epoch == before.Epoch && now.Switchover == nil:
			return true, refused("", "the switchover was cancelled: %s", now.Cancelled)
		case now.Epoch > before.Epoch && now.Phase == failover.PhaseReady && now.Primary == before.Primary:
			return true, refused("", "the switchover was cancelled, and %s is the primary again: %s", now.Primary, reasonOf(now))
		}
		return now.Epoch > before.Epoch && now.Phase == failover.PhaseReady, wrongPrimary("switchover", to, before, now)
	})
}

// reasonOf returns the reason of the newest epoch.
func reasonOf(s *failover.State) string {
	if len(s.History) == 0 {
		return ""
	}
	return s.History[len(s.History)-1].Reason
}

// awaitState waits until done returns true for the newest state.
func (s *Server) awaitState(ctx context.Context, done func(*failover.State) (bool, error)) error {
	for {
		now, changed := s.log.Watch()
		if ok, err := done(now); ok {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// failOver replaces the primary without its cooperation.
func (s *Server) failOver(ctx context.Context, f api.Failover, by string) error {
	before := s.log.State()
	if before.Upgrade.Offline() {
		return refused("helios upgrade rollback ends it", "the upgrade to PostgreSQL %d is under way", before.Upgrade.To)
	}
	if before.Phase == failover.PhaseReady && s.primaryIsUp() && !f.Force {
		return refused("helios switchover loses no commits; helios failover --force replaces the primary without its cooperation", "the primary %s is up", before.Primary)
	}
	if f.Force && f.AcceptLoss != "" && f.AcceptLoss != before.Primary {
		return refused("", "commits of %s cannot be lost, because the primary is %s", f.AcceptLoss, before.Primary)
	}
	if m, ok := before.Member(f.To); ok && !f.Force && !m.Candidate() {
		return refused("helios failover --force promotes it all the same", "%s is in maintenance, is delayed, or has nocandidate", f.To)
	}
	if b, _ := s.board.peek(); !f.Force && slices.ContainsFunc(b.Nodes, func(n topology.Reported) bool { return n.Name == f.To && n.ApplyDelay != "" }) {
		return refused("helios failover --force promotes it all the same", "the replay of %s is delayed", f.To)
	}
	if before.Phase == failover.PhaseReady && f.To != "" && s.admitsNoSession(ctx, f.To) && !s.admitsNoSession(ctx, before.Primary) {
		return refused("helios status shows why; repeat the order when it is up", "%s admits no session, so the primary %s would be fenced for nothing", f.To, before.Primary)
	}
	reason := "ordered"
	if by != "" {
		reason += " by " + by
	}
	s.conductor.send(ctx, failover.Forced{To: f.To, Reason: reason, Safe: !f.Force})
	done := func(now *failover.State) (bool, error) {
		return now.Epoch > before.Epoch && now.Phase == failover.PhaseReady, wrongPrimary("failover", f.To, before, now)
	}
	// An election waits for at most two leases unless it lacks nodes. Its warning then names them.
	patient, cancel := context.WithTimeout(ctx, 2*before.LongestLease+time.Second)
	defer cancel()
	if err := s.awaitState(patient, done); patient.Err() == nil {
		return err
	}
	if b, _ := s.board.peek(); s.log.State().Phase == failover.PhaseFenced && len(b.Warnings) > 0 {
		return refused("the election continues as soon as it can", "%s", strings.Join(b.Warnings, "; "))
	}
	return s.awaitState(ctx, done)
}

// admitsNoSession reports whether a node's server is not open for sessions. It asks the node, because the
// bulletin may be outdated, and hides the state of a node in maintenance. A node with commits that the primary
// lacks does not count: its server is kept stopped until a forced failover.
func (s *Server) admitsNoSession(ctx context.Context, node string) bool {
	got, err := callNode(ctx, s, peer.CallBudget, node, pathInspect, inspectCall{Quick: true}, s.handleInspect)
	if errors.Is(err, &api.Error{Code: peer.CodeOlder}) {
		b, _ := s.board.peek()
		return slices.ContainsFunc(b.Nodes, func(n topology.Reported) bool {
			return n.Name == node && !n.Ahead && !slices.Contains([]string{"up", "diverged", "maintenance"}, n.State)
		})
	}
	r := got.Report
	return err != nil || (r.Postgres != failover.ServerUp && r.Postgres != failover.ServerDiverged && !r.Ahead)
}

// reinit tells a node to replace its data directory with a new copy of the primary's.
func (s *Server) reinit(ctx context.Context, node string, force bool) error {
	state := s.log.State()
	if state.Primary == node {
		return refused("run helios switchover first", "%s is the primary", node)
	}
	if state.Phase != failover.PhaseReady {
		return refused("", "there is no primary to copy from")
	}
	m, _ := state.Member(node)
	if m.Witness {
		return refused("", "%s is a witness and has no data", node)
	}
	return s.peers.CallMember(ctx, m, peer.PathReinit, reinitCall{state.Epoch, force}, &empty{})
}

// A reinitCall orders a node to clone the primary. Earlier releases neither send nor read Force.
type reinitCall struct {
	Epoch failover.Epoch
	Force bool
}

// handleReinit orders this companion's node to clone the primary.
func (s *Server) handleReinit(ctx context.Context, in reinitCall) (empty, error) {
	name, order := s.cfg.Self.Name, s.node.Reinit
	if r := s.node.Picture(); r.Ahead && !in.Force {
		return empty{}, refused("save what you need from it first; helios reinit --force "+name+" replaces its data all the same",
			"%s may have acknowledged commits that the primary lacks: %s", name, r.Reason)
	}
	if in.Force {
		order = s.node.ForceReinit
	}
	if err := order(ctx); err != nil {
		return empty{}, refused("", "%s is not cloned: %v", name, err)
	}
	return empty{}, nil
}

// handleCancelReinit ends the clone of this companion's node.
func (s *Server) handleCancelReinit(context.Context, empty) (empty, error) {
	err := s.node.CancelReinit()
	if errors.Is(err, errNoData) {
		return empty{}, refused("", "%s has no data", s.cfg.Self.Name)
	}
	if err != nil {
		return empty{}, refused("", "%s: %v", s.cfg.Self.Name, err)
	}
	return empty{}, nil
}

// remove removes a member from the cluster. The leader cannot remove itself. It gives the
// leadership away, and returns an error that makes the client ask the new leader.
func (s *Server) remove(ctx context.Context, node string) error {
	if node == s.cfg.Self.Name {
		if err := s.log.Transfer(ctx, ""); err != nil {
			return refused("", "%s leads the cluster, and no other companion can take over the leadership: %v", node, err)
		}
		return &api.Error{Code: api.CodeNotLeader, Message: "the leadership is moving to another companion"}
	}
	if err := s.propose(ctx, failover.Command{Leave: node}); err != nil {
		return err
	}
	return s.log.Remove(ctx, node)
}
