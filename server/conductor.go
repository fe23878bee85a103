package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/failover/consensus"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/peer"
)

// A Log is the replicated log that all companions agree on. *consensus.Node implements
// it.
type Log interface {
	Propose(ctx context.Context, c failover.Command) error
	Verify(ctx context.Context) error
	State() *failover.State
	Watch() (*failover.State, <-chan struct{})
	Leader() (name, addr string)
	Term() uint64
	Leadership() <-chan bool
	Transfer(ctx context.Context, to string) error
}

// A conductor passes inputs to the engine and carries out the actions that the engine
// returns.
type conductor struct {
	self     string
	log      fullLog
	local    Node
	peers    *peer.Client
	dial     func(ctx context.Context, network, addr string) (net.Conn, error)
	logger   *slog.Logger
	unserved func() time.Duration                                          // see failover.Leads.Unserved
	onStep   func(s *failover.State, warnings []string, in failover.Input) // called after each step of the engine, by run's goroutine

	inputs  chan failover.Input
	deposed chan struct{}  // signals that this companion has stopped leading; has room for one signal
	actions sync.WaitGroup // the actions in progress
	where   probeAddresses

	mu      sync.Mutex
	leading bool                                   // guarded by mu
	waiting map[reportKey]chan failover.Assignment // guarded by mu: reports without an answer yet
	warned  map[string]time.Time                   // guarded by mu: when each warning was last logged
}

// A reportKey identifies one report.
type reportKey struct {
	node     string
	run, seq uint64
}

// run passes inputs to the engine until ctx ends.
func (c *conductor) run(ctx context.Context) error {
	defer c.actions.Wait()
	c.where.reset()
	engine := failover.New(c.self)
	state, changed := c.log.Watch()
	var lead leadership
	defer lead.end()
	parks := &parks{c: c}
	defer parks.close()
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		var in failover.Input
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case leads := <-c.log.Leadership():
			term := c.log.LeaderTerm()
			leads = leads && term != 0 // this companion may have lost the leadership again
			lead.end()
			c.setLeading(leads)
			parks.close()
			c.where.reset()
			if !leads {
				select {
				case c.deposed <- struct{}{}:
				default:
				}
				in = failover.Follows{}
				break
			}
			lead.ctx, lead.stop = context.WithCancel(ctx) //nolint:fatcontext // the previous context has been cancelled
			state, changed = c.log.Watch()
			in = failover.Leads{Term: term, State: state, Unserved: c.unserved()}
		case <-changed:
			state, changed = c.log.Watch()
			in = failover.Applied{State: state}
		case in = <-c.inputs:
		case <-timer.C:
			in = failover.Tick{}
		}
		heard, isReport := in.(failover.Heard)
		if isReport {
			c.where.noteReport(heard.Report) // before the step, whose probes depend on it
		}
		now := time.Now()
		actions := engine.Step(now, in)
		if lead.active() {
			parks.reconcile(lead.ctx, state)
			for _, a := range actions {
				c.perform(lead.ctx, a)
			}
		}
		if isReport {
			c.closeUnanswered(heard.Report)
		}
		c.onStep(state, engine.Warnings(), in)
		timer.Reset(until(engine.Next(), now))
	}
}

// A leadership is the time during which this companion leads. Actions that begin during this time
// end with its context.
type leadership struct {
	ctx  context.Context //nolint:containedctx // a lifetime, not a call; nil before the first leadership
	stop context.CancelFunc
}

func (l *leadership) end() {
	if l.stop != nil {
		l.stop()
	}
}

func (l *leadership) active() bool { return l.ctx != nil && l.ctx.Err() == nil }

// until returns the time from now until at. If at is zero, it returns an hour.
func until(at, now time.Time) time.Duration {
	if at.IsZero() {
		return time.Hour
	}
	return max(0, at.Sub(now))
}

// setLeading records whether this companion leads the log. When it stops leading, the calls of
// report() that still wait for an answer return an error.
func (c *conductor) setLeading(yes bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leading = yes
	if !yes {
		for key, answer := range c.waiting {
			close(answer)
			delete(c.waiting, key)
		}
	}
}

// isLeading reports whether this companion leads the log.
func (c *conductor) isLeading() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leading
}

// send sends an input to the engine.
func (c *conductor) send(ctx context.Context, in failover.Input) {
	select {
	case c.inputs <- in:
	case <-ctx.Done():
	}
}

// report passes a node's report to the engine and returns the node's assignment. Before it passes
// on a request for a lease, it verifies that this companion still leads.
func (c *conductor) report(ctx context.Context, r failover.Report) (failover.Assignment, error) {
	if !c.isLeading() {
		return failover.Assignment{}, c.notLeader()
	}
	if r.WantsLease {
		if err := c.log.Verify(ctx); err != nil {
			return failover.Assignment{}, c.notLeader()
		}
	}
	key := reportKey{r.Node, r.Run, r.Seq}
	answer := make(chan failover.Assignment, 1)
	c.mu.Lock()
	c.waiting[key] = answer
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		delete(c.waiting, key)
		c.mu.Unlock()
	}()
	c.send(ctx, failover.Heard{Report: r})
	select {
	case as, ok := <-answer:
		if !ok {
			return as, c.notLeader()
		}
		return as, nil
	case <-ctx.Done():
		return failover.Assignment{}, context.Cause(ctx)
	}
}

// closeUnanswered ends the call of report() that waits for the answer to r, if the engine has
// returned no assignment for r.
func (c *conductor) closeUnanswered(r failover.Report) {
	c.mu.Lock()
	defer c.mu.Unlock()
	key := reportKey{r.Node, r.Run, r.Seq}
	if answer := c.waiting[key]; answer != nil && len(answer) == 0 {
		close(answer)
		delete(c.waiting, key)
	}
}

// majorityHint is the remedy for a cluster without a leader.
const majorityHint = "more than half of the voting companions must be up and able to reach each other"

// notLeader returns the error for a call that only the leader can answer.
func (c *conductor) notLeader() error {
	name, addr := c.log.Leader()
	if name == "" || name == c.self {
		return &api.Error{Code: api.CodeNotLeader, Message: "there is no leader at the moment", Hint: majorityHint}
	}
	return &api.Error{Code: api.CodeNotLeader, Message: "the leader is " + name, Leader: addr}
}

// perform starts an action.
func (c *conductor) perform(ctx context.Context, a failover.Action) {
	c.logAction(ctx, a)
	switch a := a.(type) {
	case failover.Propose:
		c.actions.Go(func() { c.propose(ctx, a.Command) })
	case failover.Assign:
		c.assign(ctx, a.Assignment)
	case failover.Probe:
		c.actions.Go(func() { c.send(ctx, c.probe(ctx, a)) })
	case failover.Seal:
		c.actions.Go(func() { c.send(ctx, c.seal(ctx, a)) })
	case failover.Prepare:
		c.actions.Go(func() { c.send(ctx, c.prepare(ctx, a)) })
	case failover.Stop:
		c.actions.Go(func() { c.send(ctx, c.stop(ctx, a)) })
	case failover.Promote:
		c.actions.Go(func() { c.send(ctx, c.promote(ctx, a)) })
	case failover.Transfer:
		c.actions.Go(func() { c.transfer(ctx, a.To) })
	case failover.Warn:
		c.warn(ctx, a.Text)
	default:
		panic(fmt.Sprintf("server: action %T", a))
	}
}

// propose commits a command. It repeats the proposal when the outcome is unknown. This is
// safe because a command is valid in one epoch only, and therefore takes effect once.
func (c *conductor) propose(ctx context.Context, cmd failover.Command) {
	cmd.At = time.Now()
	for ctx.Err() == nil {
		err := c.log.Propose(ctx, cmd)
		if err == nil {
			return
		}
		if why, ok := errors.AsType[*consensus.RefusedError](err); ok {
			c.send(ctx, failover.Refused{Command: cmd, Err: why.Error()})
			return
		}
		c.logger.DebugContext(ctx, "a command could not be committed, and is proposed again", "error", err)
		wait.For(ctx, 20*time.Millisecond)
	}
}

// assign returns an assignment as the answer to the report that caused it. If no report waits for
// an answer, assign sends the assignment to the node.
func (c *conductor) assign(ctx context.Context, as failover.Assignment) {
	c.mu.Lock()
	key := reportKey{as.Node, as.Run, as.Seq}
	answer := c.waiting[key]
	delete(c.waiting, key)
	c.mu.Unlock()
	if answer != nil {
		answer <- as
		return
	}
	if as.Node == c.self {
		c.local.Assign(as, 0)
		return
	}
	as.Lease = 0 // a lease counts from the node's request, and the node has sent none
	c.actions.Go(func() {
		if err := c.callMember(ctx, peer.CallBudget, as.Node, peer.PathAssign, as, &empty{}); err != nil && ctx.Err() == nil {
			c.logger.DebugContext(ctx, "an assignment could not be sent", "node", as.Node, "error", err)
		}
	})
}

// callMember calls the companion of a member.
func (c *conductor) callMember(ctx context.Context, budget time.Duration, node, path string, in, out any) error {
	m, ok := c.log.State().Member(node)
	if !ok {
		return fmt.Errorf("%s is not a member", node)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, budget, fmt.Errorf("no answer within %v", budget))
	defer cancel()
	return c.peers.CallMember(ctx, m, path, in, out)
}

// probe has the ports of a node dialled. They count as closed only if they are closed where its companion
// has run, and also at the addresses in the log: PostgreSQL may listen at another address of its name.
func (c *conductor) probe(ctx context.Context, p failover.Probe) failover.Observed {
	m, _ := c.log.State().Member(p.Node)
	located, known := c.where.locate(m)
	if !known {
		return unanswered(p)
	}
	seen := c.probeAt(ctx, p, located)
	closed := seen.Companion == failover.DialledRefused && seen.Postgres == failover.DialledRefused
	if closed && (located.Companion != m.Companion || located.Postgres != m.Postgres) {
		return c.probeAt(ctx, p, m)
	}
	return seen
}

// unanswered returns the result of a probe that proves nothing.
func unanswered(p failover.Probe) failover.Observed {
	return failover.Observed{Node: p.Node, Round: p.Round, By: p.By, Companion: failover.DialledSilent, Postgres: failover.DialledSilent}
}

func (c *conductor) probeAt(ctx context.Context, p failover.Probe, m failover.Member) failover.Observed {
	call := observeCall{Node: p.Node, Round: p.Round, Companion: m.Companion, Postgres: m.Postgres}
	if p.By == c.self {
		return observe(ctx, c.dial, c.self, call)
	}
	var seen failover.Observed
	if err := c.callMember(ctx, peer.DialBudget+100*time.Millisecond, p.By, peer.PathObserve, call, &seen); err != nil {
		return unanswered(p)
	}
	return seen
}

// observe dials the ports of a node's companion and of its PostgreSQL server.
func observe(ctx context.Context, dial func(context.Context, string, string) (net.Conn, error), by string, call observeCall) failover.Observed {
	seen := failover.Observed{Node: call.Node, Round: call.Round, By: by}
	var both sync.WaitGroup
	both.Go(func() { seen.Companion = dialResult(ctx, dial, call.Companion) })
	both.Go(func() { seen.Postgres = dialResult(ctx, dial, call.Postgres) })
	both.Wait()
	return seen
}

func dialResult(ctx context.Context, dial func(context.Context, string, string) (net.Conn, error), addr string) failover.Dialled {
	if addr == "" {
		return failover.DialledRefused
	}
	ctx, cancel := context.WithTimeout(ctx, peer.DialBudget)
	defer cancel()
	conn, err := dial(ctx, "tcp", addr)
	switch {
	case err == nil:
		conn.Close() //nolint:errcheck // only the connect matters
		return failover.DialledOpen
	case errors.Is(err, syscall.ECONNREFUSED):
		return failover.DialledRefused
	}
	return failover.DialledSilent
}

// onNode runs an action on a node. If the node is this companion's own, onNode calls the given
// function. Otherwise it calls the node's companion, and returns an error if that fails.
func onNode[Out any](ctx context.Context, c *conductor, budget time.Duration, node, path string, in any, here func(context.Context) Out) (out Out, err error) {
	if node == c.self {
		ctx, cancel := context.WithTimeoutCause(ctx, budget, fmt.Errorf("not done within %v", budget))
		defer cancel()
		return here(ctx), nil
	}
	err = c.callMember(ctx, budget, node, path, in, &out)
	return out, err
}

func (c *conductor) seal(ctx context.Context, a failover.Seal) failover.SealAnswer {
	answer, err := onNode(ctx, c, peer.CallBudget, a.Node, peer.PathSeal, epochCall{a.Epoch}, func(ctx context.Context) failover.SealAnswer {
		return c.local.Seal(ctx, a.Epoch)
	})
	if err != nil {
		answer.Err = err.Error()
	}
	answer.Epoch, answer.Node = a.Epoch, a.Node
	return answer
}

func (c *conductor) prepare(ctx context.Context, a failover.Prepare) failover.Prepared {
	done := failover.Prepared{Node: a.Node, Epoch: a.Epoch}
	var failed error
	_, err := onNode(ctx, c, failover.PrepareBudget, a.Node, peer.PathPrepare, epochCall{a.Epoch}, func(ctx context.Context) empty {
		failed = c.local.Prepare(ctx)
		return empty{}
	})
	if err = errors.Join(err, failed); err != nil {
		done.Err = err.Error()
	}
	return done
}

func (c *conductor) stop(ctx context.Context, a failover.Stop) failover.Stopped {
	budget := c.log.State().Settings.StopBudget + failover.PrepareBudget + peer.CallBudget
	done, err := onNode(ctx, c, budget, a.Node, peer.PathStop, epochCall{a.Epoch}, func(ctx context.Context) failover.Stopped {
		return c.local.Stop(ctx, a.Epoch)
	})
	if err != nil {
		done.Err = err.Error()
	}
	done.Epoch = a.Epoch
	return done
}

func (c *conductor) promote(ctx context.Context, a failover.Promote) failover.Promoted {
	budget := c.log.State().Settings.PromoteBudget + peer.CallBudget
	done, err := onNode(ctx, c, budget, a.Node, peer.PathPromote, a, func(ctx context.Context) failover.Promoted {
		return c.local.Promote(ctx, a)
	})
	if err != nil {
		done.Err = err.Error()
	}
	done.Epoch = a.Epoch
	return done
}

func (c *conductor) transfer(ctx context.Context, to string) {
	if err := c.log.Transfer(ctx, to); err != nil && ctx.Err() == nil {
		c.logger.WarnContext(ctx, "the leadership could not be moved away from the primary's node", "to", to, "error", err)
	}
}

// warnInterval is the interval at which the same warning is logged again.
const warnInterval = time.Minute

func (c *conductor) warn(ctx context.Context, text string) {
	c.mu.Lock()
	last, said := c.warned[text]
	again := !said || time.Since(last) >= warnInterval
	if again {
		c.warned[text] = time.Now()
	}
	c.mu.Unlock()
	if again {
		c.logger.WarnContext(ctx, "cluster needs attention", "because", text)
	}
}

// parks keeps a connection open to every other companion, so that the leader notices at
// once when a companion ends. Only the conductor's goroutine uses it.
type parks struct {
	c       *conductor
	stops   map[string]context.CancelFunc
	running sync.WaitGroup
}

// reconcile connects to new members and disconnects from removed ones.
func (p *parks) reconcile(ctx context.Context, s *failover.State) {
	if p.stops == nil {
		p.stops = make(map[string]context.CancelFunc)
	}
	for node, stop := range p.stops {
		if _, ok := s.Member(node); !ok {
			stop()
			delete(p.stops, node)
		}
	}
	for _, m := range s.Members {
		if _, ok := p.stops[m.Name]; ok || m.Name == p.c.self {
			continue
		}
		parking, stop := context.WithCancel(ctx)
		p.stops[m.Name] = stop
		p.running.Go(func() { p.park(parking, m.Name) })
	}
}

// park keeps a connection to a companion open, and reports to the engine when the node has closed
// it, as its kernel does for a process that ends. A connection that is reset or refused says nothing:
// a firewall does that too, while the node goes on.
func (p *parks) park(ctx context.Context, node string) {
	closed := false
	for ctx.Err() == nil {
		m, _ := p.c.log.State().Member(node)
		reached := false
		err := p.c.peers.Park(ctx, m, func(at peer.Contact) {
			reached = true
			p.c.where.noteContact(node, at)
		})
		if ctx.Err() != nil {
			return
		}
		p.c.logger.DebugContext(ctx, "the connection to a companion ended", "node", node, "error", err)
		if reached {
			closed = errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
		}
		if closed {
			p.c.send(ctx, failover.Lost{Node: node})
		}
		wait.For(ctx, 250*time.Millisecond)
	}
}

// close closes all connections.
func (p *parks) close() {
	for _, stop := range p.stops {
		stop()
	}
	p.stops = nil
	p.running.Wait()
}
