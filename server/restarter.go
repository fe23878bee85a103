package server

import (
	"context"
	"slices"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/restart"
)

// A restarter carries out the restart in the log while this companion leads. Package restart decides.
// Only the goroutine of run uses it.
type restarter struct {
	s *Server

	stage stage
	since time.Time // when stage began, as far as this leader knows
}

// A stage is the part of an order to which its time limit applies.
type stage struct {
	term   uint64
	id     string
	step   int
	status failover.RestartStatus
}

// Times between two decisions. After a refusal or a new reason to wait it is longer, because the
// first costs a check on a node, and the second an entry in the log.
const (
	restartPoll  = 100 * time.Millisecond
	restartRetry = time.Second
)

// run carries out orders until ctx ends.
func (r *restarter) run(ctx context.Context) error {
	for ctx.Err() == nil {
		switch state, changed := r.s.log.Watch(); {
		case !state.Restart.Running():
			select {
			case <-changed:
			case <-ctx.Done():
			}
		case r.s.conductor.isLeading():
			wait.For(ctx, r.advance(ctx, state))
		default:
			wait.For(ctx, restartPoll)
		}
	}
	return context.Cause(ctx)
}

// askForOwn orders the restart of this node's standby when it needs one for a copy of a slot, until ctx ends. The leader
// refuses the order while another one runs, or while the cluster needs the standby.
func (r *restarter) askForOwn(ctx context.Context) error {
	self := r.s.cfg.Self.Name
	for wait.For(ctx, wait.Next(restartRetry)) == nil {
		state, own := r.s.log.State(), r.s.Local()
		if !own.WantsRestart || state.Paused || state.Primary == self || state.Restart.Running() {
			continue
		}
		// The only candidate can never be spared for a failover. It is restarted unless commits need it.
		isOtherCandidate := func(m failover.Member) bool { return m.Candidate() && m.Name != self && m.Name != state.Primary }
		commitsWait := state.Settings.Mode == failover.Semisync && state.Settings.MinReplicas > 0
		force := !slices.ContainsFunc(state.Members, isOtherCandidate) && !commitsWait && !own.Paused
		asking, cancel := context.WithTimeout(ctx, checkBudget)
		err := r.s.Do(asking, api.Order{By: self + ", for logical slots", Restart: &api.Restart{Node: self, Force: force}})
		cancel()
		if err != nil {
			r.s.logger.DebugContext(ctx, "the restart for a copy of a slot has to wait", "reason", err)
			wait.For(ctx, restartRetry)
		}
	}
	return context.Cause(ctx)
}

// advance takes one decision and carries it out. It returns the time until the next one.
func (r *restarter) advance(ctx context.Context, state *failover.State) time.Duration {
	waited := r.waited(state.Restart)
	c := r.s.inspect(ctx, state, func(string) bool { return false })
	d := restart.Next(c, waited)
	if node := d.Check; node != "" {
		c = r.s.inspect(ctx, state, func(name string) bool { return name == node })
		if d = restart.Next(c, waited); d.Check != node {
			r.commit(ctx, state, d.Change)
			return restartRetry
		}
	}
	if step := d.Stop; step != nil {
		if err := r.stop(ctx, state, step); err != nil {
			c.Objections[step.Node] = err.Error()
			r.commit(ctx, state, restart.Next(c, waited).Change)
			return restartRetry
		}
	}
	switch committed := r.commit(ctx, state, d.Change); {
	case !committed:
		return restartPoll
	case d.Change.Restart.Reason != "":
		return restartRetry
	}
	return 0
}

// waited returns for how long the order has been in its present stage.
func (r *restarter) waited(o *failover.Restart) time.Duration {
	now := stage{term: r.s.log.Term(), id: o.ID, step: o.Current()}
	if now.step >= 0 {
		now.status = o.Steps[now.step].Status
	}
	if now != r.stage {
		r.stage, r.since = now, time.Now()
	}
	return time.Since(r.since)
}

// stop stops a replica, unless the log has changed since the decision, or another companion leads. The
// call ends when the order is cancelled or the primary changes, because the checkpoint before the stop may
// take long.
func (r *restarter) stop(ctx context.Context, decided *failover.State, step *failover.RestartStep) error {
	if r.s.log.Verify(ctx) != nil || r.s.log.State() != decided {
		return nil // the next decision is based on the new state
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r.s.work.Go(func() {
		defer cancel()
		r.s.awaitState(ctx, func(now *failover.State) (bool, error) { //nolint:errcheck // the call has ended
			return now.Restart.Revision != decided.Restart.Revision || now.Epoch != decided.Epoch, nil
		})
	})
	_, err := callNode(ctx, r.s, failover.PrepareBudget, step.Node, pathRestart, restartCall{step.StartedAt}, r.s.handleRestart)
	return err
}

// commit commits a change that was decided in the given state, and reports whether it has succeeded.
// change may be nil.
func (r *restarter) commit(ctx context.Context, decided *failover.State, change *failover.RestartChange) bool {
	if change == nil || r.s.log.State() != decided {
		return false
	}
	if err := r.s.propose(ctx, failover.Command{Epoch: decided.Epoch, Restart: change}); err != nil {
		r.s.logger.DebugContext(ctx, "the progress of a restart could not be committed", "error", err)
		return false
	}
	switch o, at := &change.Restart, change.Restart.Current(); {
	case o.Status == failover.RestartFailed:
		r.s.logger.WarnContext(ctx, "the restart has failed", "because", o.Reason)
	case o.Status == failover.RestartDone:
		r.s.logger.InfoContext(ctx, "the restart is done")
	case at >= 0 && o.Steps[at].Status == failover.RestartRunning && o.Reason == "":
		r.s.logger.InfoContext(ctx, "a step of the restart begins", "step", o.Steps[at].String())
	}
	return true
}
