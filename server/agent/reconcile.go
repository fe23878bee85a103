package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/companion/pglog"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// reconcileInterval is how often the server is compared with the assignment when no change is
// known.
const reconcileInterval = time.Second

// reconcile brings the server, step by step, to the state that the newest assignment asks for. It
// returns when ctx ends.
func (a *Agent) reconcile(ctx context.Context) {
	tick := time.NewTimer(wait.Next(reconcileInterval))
	defer tick.Stop()
	var last failure
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.wake:
		case <-tick.C:
			tick.Reset(wait.Next(reconcileInterval))
		}
		began := a.clock()
		did, err := a.step(ctx, &last)
		if last.record(did, err, began, a.clock()) && ctx.Err() == nil {
			a.log.WarnContext(ctx, "a step failed and will be repeated", "step", string(did.step), "error", err)
		}
	}
}

// After a failed step there is a pause, because assignments come many times a second, and the cause
// of a failure often lasts. The pause grows from firstPause to lastPause with each failure. After a
// long step, it is as long as the step, up to maxPause: a clone that fails for lack of disk space
// costs the primary as much as one that succeeds.
const (
	firstPause = 50 * time.Millisecond
	lastPause  = reconcileInterval
	maxPause   = time.Minute
)

// An attempt is a step for an assignment.
type attempt struct {
	step    step
	epoch   failover.Epoch
	phase   failover.Phase
	primary string
}

// A failure is the last attempt that failed. The zero failure means none.
type failure struct {
	of    attempt
	text  string
	pause time.Duration
	until time.Duration // the step is not repeated before this time
}

// record notes the result of an attempt. It reports whether that is a failure with a new reason.
func (f *failure) record(did attempt, err error, began, now time.Duration) (isNews bool) {
	switch {
	case errors.Is(err, errTooSoon):
		return false
	case err == nil:
		*f = failure{}
		return false
	}
	isNews = firstLine(err) != f.text
	pause := wait.Backoff{First: f.pause, Longest: lastPause}.After(1)
	if did != f.of || pause == 0 {
		pause = firstPause
	}
	pause = max(pause, min(now-began, maxPause))
	*f = failure{of: did, text: firstLine(err), pause: pause, until: now + pause}
	return isNews
}

// errTooSoon means that a step was skipped because it has just failed.
var errTooSoon = errors.New("agent: the step has just failed")

// firstLine returns the error without the quoted server log, which contains a different time for
// each failure.
func firstLine(err error) string {
	line, _, _ := strings.Cut(err.Error(), "\n")
	return line
}

// step performs the next step, unless it has just failed. A step that stops a primary is never
// delayed.
func (a *Agent) step(ctx context.Context, last *failure) (attempt, error) {
	if err := a.lockServer(ctx); err != nil {
		return attempt{step: stepNone}, err
	}
	defer a.unlockServer()
	a.cfg.restoreModes() // a rewind, a clone and a walreceiver need them too
	if err := a.checkData(ctx); err != nil {
		return attempt{step: stepNone}, err
	}
	if err := a.adoptRestarted(ctx); err != nil {
		return attempt{step: stepNone}, err
	}
	v := a.view()
	did := attempt{decide(v), v.assignment.Epoch, v.assignment.Phase, v.assignment.Primary.Name}
	ends := did.step == stepHardStop || did.step == stepStopIsolated || did.step == stepStopLacking
	if did == last.of && a.clock() < last.until && !ends {
		return did, errTooSoon
	}
	err := errors.Join(a.noteArchiveNeed(v.assignment), a.perform(ctx, did.step, v.assignment))
	if v.assignment.Phase == failover.PhaseReady && !ends { // also after a failure, which new parameters may repair
		a.parameters.Apply(ctx)
	}
	if err != nil {
		return did, err
	}
	return did, a.settings.reloadCertificates(ctx)
}

// view returns the current input of decide().
func (a *Agent) view() view {
	data, signal := a.HasData(), a.cfg.isReplica()
	running, promised := a.pg.Running(), a.promises.get()
	a.mu.Lock()
	as := a.assignment // read once: the checks below are about this assignment
	a.mu.Unlock()
	unproven, behind := a.copier.unproven(as)
	pinned := a.pg.Conf().PinnedTimeline()
	a.mu.Lock()
	defer a.mu.Unlock()
	v := view{
		self: a.cfg.Name, promise: promised, assigned: a.assigned, assignment: as, data: data,
		standby: signal, running: running, known: a.process.known, diverged: a.process.diverged, unproven: unproven, logBehind: behind,
		cloneWanted: a.promises.get().CloneWanted, isolated: a.stepDown.mustStop != "", stoppedIsolated: a.stepDown.stopped != "",
		stoppedInEpoch: a.stoppedEpoch != 0 && a.stoppedEpoch == as.Epoch, grace: a.cfg.HardStopGrace,
		lacking: a.standing.lacks != "", unchecked: !a.standing.mayLead(as), pinned: pinned != 0 && pinned < as.Timeline,
	}
	v.upgrading = a.upgrade.holds(as.Upgrade)
	now := a.clock()
	receives := false
	v.foreign = (a.process.known || !running) && a.cfg.otherCluster(a.facts.SystemID) != ""
	if running && a.process.known {
		v.standby, v.replaying, receives = a.facts.Recovery, a.facts.Replaying, a.facts.Receiver
	}
	if running {
		_, long := a.copier.stranded()
		v.walRemoved = v.standby && !receives && long >= a.cfg.strandedFor
	}
	switch {
	case !running && !a.process.known: // while a.process.known is still set, a.downSince and a.downSeq belong to an earlier server
		v.downFor = now - a.downSince
		v.leaderKnowsDown = as.Run == a.run && as.Seq > a.downSeq
	case running && !a.process.known:
		v.startingFor = now - a.process.startedAt
	}
	if a.stepDown.replacedSince != 0 {
		v.replacedFor = now - a.stepDown.replacedSince
	}
	return v
}

// perform executes a step.
func (a *Agent) perform(ctx context.Context, s step, as failover.Assignment) error {
	switch s {
	case stepNone:
		return nil
	case stepStayPrimary:
		return a.keepPrimary(ctx, as)
	case stepFollow:
		return a.follow(ctx, as)
	case stepStartPrimary:
		a.log.InfoContext(ctx, "restarting PostgreSQL as the primary: no other node has taken over", "epoch", as.Epoch)
		return a.start(ctx)
	case stepStartStandby:
		return a.startStandby(ctx)
	case stepHardStop:
		return a.hardStop(ctx, as)
	case stepStopIsolated:
		return a.stopIsolated(ctx)
	case stepStopLacking:
		return a.stopLacking(ctx)
	case stepRejoin:
		return a.copier.rejoin(ctx, as)
	case stepClone:
		return a.copier.reinit(ctx, as)
	}
	panic(fmt.Sprintf("agent: step %q", s))
}

// keepPrimary keeps a primary running, with its gate and its settings.
func (a *Agent) keepPrimary(ctx context.Context, as failover.Assignment) error {
	if a.promises.get().PrimaryEpoch != as.Epoch {
		err := a.promises.change(func(p *promise) {
			p.PrimaryEpoch, p.CloneWanted, p.CloneForced = max(p.PrimaryEpoch, as.Epoch), false, false
		})
		if err != nil {
			return err
		}
	}
	if err := a.source.sourceLocal(as.Epoch); err != nil {
		return err
	}
	a.gate.setEpoch(as.Epoch)
	a.gate.setSyncSet(as.Epoch, as.Gate)
	if a.isRefusingWrites() {
		return nil // ensureSettings would make it take writes
	}
	return a.settings.ensureSettings(ctx)
}

// start starts the server with the settings of all servers, or adopts it if it runs already.
func (a *Agent) start(ctx context.Context) error {
	if running, err := a.pg.Adopt(ctx); err != nil || running {
		return a.noteStartResult(err)
	}
	a.cfg.restoreModes()
	if err := a.pg.Configure(a.settings.startSettings()); err != nil {
		return err
	}
	if err := a.settings.replaceMissing(); err != nil {
		return err
	}
	a.noteStarting("PostgreSQL is starting")
	waiting, cancel := context.WithTimeoutCause(ctx, startLimit, fmt.Errorf("not ready within %v", startLimit))
	defer cancel()
	return a.noteStartResult(a.pg.Start(waiting))
}

func (c Config) restoreModes() {
	if c.RestoreModes != nil {
		c.RestoreModes()
	}
}

// startLimit is how long a step waits until a started server accepts connections. If the server
// needs longer, the step ends, and the health check notices when the server is ready. Meanwhile
// other steps are possible: a standby that needs WAL for its start must be able to follow a new
// primary.
const startLimit = 2 * time.Second

// startStandby starts a standby without a primary to follow, because the primary in its
// configuration may belong to a closed epoch.
func (a *Agent) startStandby(ctx context.Context) error {
	if running, err := a.pg.Adopt(ctx); err != nil || running {
		return a.noteStartResult(err)
	}
	if err := a.forgetPrimary(ctx); err != nil {
		return err
	}
	return a.start(ctx)
}

// forgetPrimary removes the primary from the primary_conninfo of a stopped server, and makes it a
// standby.
func (a *Agent) forgetPrimary(ctx context.Context) error {
	a.mu.Lock()
	cluster := wal.Switch{Timeline: a.assignment.Timeline, LSN: a.assignment.SwitchLSN}
	a.mu.Unlock()
	if err := a.pg.AvoidForeignTimelines(ctx, cluster); err != nil {
		return err
	}
	conninfo := a.standbyConninfo(failover.Member{})
	if err := a.pg.SetStandby(conninfo); err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.upstream.conninfo = conninfo
	return nil
}

// noteStarting records that the server is being started or rebuilt.
func (a *Agent) noteStarting(why string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.process.salvaged = wal.Position{}
	a.process.next = nil // a probe may see the new server before noteRunning
	if a.state != failover.ServerStarting || a.reason != why {
		a.state, a.reason, a.process.known = failover.ServerStarting, why, false
		a.notifyLeaderLocked()
	}
}

// noteStartResult records the result of a start.
func (a *Agent) noteStartResult(err error) error {
	if a.pg.Running() {
		a.noteRunning()
		a.source.retrySource()
		if errors.Is(err, pgctl.ErrStarting) {
			return nil
		}
		return err
	}
	exists := a.HasData() // otherwise a clone has failed, and no server has run
	a.mu.Lock()
	defer a.mu.Unlock()
	a.state, a.reason = failover.ServerDown, "PostgreSQL could not be started"
	if err != nil {
		a.reason = err.Error()
	}
	if exists {
		a.noteStartFailureLocked()
	}
	a.notifyLeaderLocked()
	return err
}

// hardStop ends a primary that another node has replaced.
func (a *Agent) hardStop(ctx context.Context, as failover.Assignment) error {
	a.lease.GiveBack(a.clock())
	a.log.WarnContext(ctx, "another node is the primary: stopping PostgreSQL immediately", "epoch", as.Epoch, "primary", as.Primary.Name)
	return a.pg.HardStop(ctx, time.Second)
}

// noteStartFailureLocked records why the server did not start.
func (a *Agent) noteStartFailureLocked() {
	cause := pglog.QuotedCause(a.reason)
	// The error of the start quotes only the server's output, and not the file of the logging collector.
	if end := pglog.EndOf(a.cfg.DataDir, pglog.Output{}); strings.Contains(a.reason, "logging collector") && end.Cause != "" {
		cause = end.Cause
	}
	if cause != "" {
		a.reason = "PostgreSQL could not be started: " + cause
	}
	a.checks.noteFailure(cmp.Or(cause, pglog.OneLine(a.reason)))
}

// adoptRestarted adopts a server that another program, such as pg_ctl restart, has started.
// Otherwise the cluster would treat a running replica as down, and a primary that was replaced
// meanwhile would continue as a second primary.
func (a *Agent) adoptRestarted(ctx context.Context) error {
	if a.pg.Running() || !a.HasData() {
		return nil
	}
	found, err := a.pg.Adopt(ctx)
	if err != nil || !found {
		return err
	}
	a.log.InfoContext(ctx, "adopted PostgreSQL, which another program has started", "pid", a.pg.PID())
	a.noteRunning()
	return nil
}
