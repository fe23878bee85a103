package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/wal"
)

// rejoin makes the server a standby of the primary in the quickest safe way.
func (a *Agent) rejoin(ctx context.Context, as failover.Assignment) error {
	return a.becomeStandby(ctx, as, pgctl.Follow)
}

// becomeStandby makes the server a standby of the primary. The parameter from is the first method
// to try.
func (a *Agent) becomeStandby(ctx context.Context, as failover.Assignment, from pgctl.Rung) error {
	began := a.clock()
	if a.pg.Running() {
		a.noteStarting("becoming a standby of " + as.Primary.Name)
		if err := a.pg.HardStop(ctx, stopBudget); err != nil {
			return a.noteStartResult(err)
		}
	}
	a.closeArchive(ctx)
	opt, err := a.planRejoin(ctx, as, from)
	if err != nil {
		return a.noteStartResult(err)
	}
	a.noteStarting("becoming a standby of " + as.Primary.Name)
	if opt.From != pgctl.Follow {
		a.awaitArchiving(ctx)
	}
	if err := a.pg.Configure(a.cfg.settings()); err != nil {
		return a.noteStartResult(err)
	}
	// Call sourceFrom only after planRejoin, because sourceFrom marks the data as WAL of the present
	// epoch.
	if err := a.sourceFrom(as); err != nil {
		return a.noteStartResult(err)
	}
	guarded, finish := a.guardFiles(ctx)
	opt.Command = a.cloneCommand(ctx, as.Primary)
	done, err := a.copyFrom(guarded, as.Primary, opt)
	finish()
	if err != nil && !errors.Is(err, pgctl.ErrStarting) {
		return a.noteStartResult(err)
	}
	if err := a.promises.change(func(p *promise) { p.ForeignWAL = false }); err != nil {
		return a.noteStartResult(err)
	}
	a.mu.Lock()
	a.upstream.conninfo, a.process.diverged = opt.Primary, false
	a.rejoining = rejoining{string(done.Rung), began}
	a.mu.Unlock()
	a.log.InfoContext(ctx, "the server is now a standby", "of", as.Primary.Name, "by", string(done.Rung), "was", done.Was.Position,
		"fork", done.Fork, "diverged", done.Diverged, "kept", cmp.Or(done.Archived, done.Kept), "took", (a.clock() - began).Round(time.Millisecond))
	return a.noteStartResult(nil)
}

// A copying is a clone or a rewind in progress. The zero value means none.
type copying struct {
	from string // name of the primary
	stop context.CancelCauseFunc
}

// noteAssignment ends the copying if another node is the primary: pg_basebackup and pg_rewind would
// wait for ever for a frozen one.
func (c copying) noteAssignment(as failover.Assignment) {
	if c.from != "" && as.Phase == failover.PhaseReady && as.Primary.Name != c.from {
		c.stop(fmt.Errorf("%s is no longer the primary", c.from))
	}
}

// copyFrom makes the server a standby of m.
func (a *Agent) copyFrom(ctx context.Context, m failover.Member, opt pgctl.RejoinOptions) (pgctl.Rejoined, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	a.mu.Lock()
	a.copying = copying{m.Name, cancel}
	a.mu.Unlock()
	defer func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.copying = copying{}
	}()
	return a.rejoinFiles(ctx, opt)
}

// A rejoining describes how and when the server was last made a standby. It is cleared when the
// server streams.
type rejoining struct {
	by    string // the method; "" if the server streams again, or was never made a standby
	began time.Duration
}

// countRejoin counts a server that streams again.
func (a *Agent) countRejoin() {
	a.mu.Lock()
	back := a.rejoining
	a.rejoining = rejoining{}
	a.mu.Unlock()
	if back.by != "" {
		a.cfg.Metrics.Rejoined(back.by, a.clock()-back.began)
	}
}

// planRejoin decides how the server becomes a standby of the primary.
func (a *Agent) planRejoin(ctx context.Context, as failover.Assignment, from pgctl.Rung) (pgctl.RejoinOptions, error) {
	opt := pgctl.RejoinOptions{
		Source: a.serverConninfo(as.Primary), Primary: a.standbyConninfo(as.Primary), From: from, DropOld: true, StartLimit: startLimit,
	}
	if err := a.readHistory(ctx, as.Primary, &opt); err != nil {
		return opt, fmt.Errorf("agent: cannot read the timeline history of %s: %w", as.Primary.Name, err)
	}
	if opt.Target < as.Timeline {
		return opt, fmt.Errorf("agent: %s is on timeline %s, but the cluster is on %s", as.Primary.Name, opt.Target, as.Timeline)
	}
	local, err := a.pg.LocalData(ctx)
	if ctx.Err() != nil {
		return opt, context.Cause(ctx)
	}
	if err != nil { // the end and the origin of the WAL are unknown: only a clone helps
		a.log.WarnContext(ctx, "cannot read the state of the data directory: cloning it again", "error", err)
		opt.From, opt.DropOld = pgctl.Reclone, false
		return opt, a.promises.change(func(p *promise) { p.ForeignWAL = true })
	}
	known := a.localData(local)
	known.Differs, err = a.compareWAL(ctx, as.Primary, local, opt)
	if err != nil {
		return opt, fmt.Errorf("agent: cannot compare the WAL with that of %s: %w", as.Primary.Name, err)
	}
	if err := a.promises.change(func(p *promise) { p.ForeignWAL = known.Foreign }); err != nil {
		return opt, err
	}
	opt.DropOld = !known.Foreign && !known.Differs // data of another origin is kept, because WAL that exists only there cannot be saved separately
	plan := failover.Rejoin(known, opt.History, opt.Target, opt.SystemID)
	if plan != a.loggedPlan {
		a.log.InfoContext(ctx, "chose how the server becomes a standby", "step", string(plan.Step), "reason", plan.Reason)
		a.loggedPlan = plan
	}
	if plan.Step != failover.RejoinStart && (known.Foreign || known.Differs || known.Position.Timeline >= opt.Target) {
		a.relay.Forget() // the relay's buffer may contain WAL of the wrong timeline
	}
	a.noteAhead("")
	if known.Ahead(opt.Target) {
		a.noteAhead(plan.Reason)
	}
	switch plan.Step {
	case failover.RejoinStart:
	case failover.RejoinRewind:
		opt.From = slowerRung(from, pgctl.Rewind)
	case failover.RejoinClone:
		opt.From = pgctl.Reclone
	case failover.RejoinQuarantine:
		order := a.promises.get()
		if !order.CloneWanted || (!order.CloneForced && a.Picture().Ahead) || opt.Target == 0 || opt.SystemID == 0 {
			return opt, errors.New("agent: the data directory is left alone: " + plan.Reason)
		}
		// An operator asked for a new clone. The old data exists nowhere else, so it is kept beside
		// the new directory.
		opt.From, opt.DropOld, opt.ReplaceForeign = pgctl.Reclone, false, true
		a.noteAhead("")
	}
	return opt, nil
}

// slowerRung returns the method that takes longer.
func slowerRung(a, b pgctl.Rung) pgctl.Rung {
	if a == pgctl.Follow || (a == pgctl.Rewind && b == pgctl.Reclone) {
		return b
	}
	return a
}

// localData adds what the agent knows about the origin of the data.
func (a *Agent) localData(d pgctl.LocalData) failover.LocalData {
	local := failover.LocalData{
		Empty: d.Empty, SystemID: d.SystemID, Position: d.Position, History: d.History, CleanShutdown: d.CleanShutdown, CanRewind: d.CanRewind,
		Standby: a.isReplica(),
	}
	local.Foreign = a.isAstray(d.Position)
	local.Forgotten = a.cfg.State != nil && a.cfg.State().Forgotten(a.promises.get().WALEpoch)
	return local
}

// isAstray reports whether the data, whose WAL ends at p, came from a primary that never became
// ready. The cluster may have used the number of that primary's timeline again.
func (a *Agent) isAstray(p wal.Position) bool {
	promised := a.promises.get()
	return promised.ForeignWAL || (a.cfg.State != nil && a.cfg.State().Astray(promised.WALEpoch, p))
}

// unproven reports whether the last WAL was received in an older epoch that never became ready.
// Only the next ready epoch shows whether the cluster has this WAL. The answer comes from the local
// copy of the log. The result behind is true if this copy lacks entries that the leader had, as it
// may after a start.
func (a *Agent) unproven(as failover.Assignment) (unproven, behind bool) {
	taken := a.promises.get().WALEpoch
	if a.cfg.State == nil || taken >= as.Epoch {
		return false, false
	}
	s := a.cfg.State()
	behind = s.Epoch < as.Epoch || (s.Epoch == as.Epoch && s.Phase != failover.PhaseReady && as.Phase == failover.PhaseReady)
	for _, t := range s.History {
		if t.Epoch == taken {
			return t.Timeline == 0, behind
		}
	}
	// The history does not contain the epoch. If the epoch is not newer than the log, it was
	// dropped from the history, and its WAL counts as proven.
	return taken > s.Epoch, behind
}

// readHistory asks a primary for its system identifier, its timeline and the history of that
// timeline, and stores them in opt.
func (a *Agent) readHistory(ctx context.Context, m failover.Member, opt *pgctl.RejoinOptions) error {
	ctx, cancel := context.WithTimeoutCause(ctx, historyTimeout, fmt.Errorf("no answer within %v", historyTimeout))
	defer cancel()
	cfg, err := a.cfg.PeerConn(m, false)
	if err != nil {
		return err
	}
	client, err := replication.Connect(ctx, cfg)
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // the answers are there
	id, err := client.Identify(ctx)
	if err != nil {
		return err
	}
	if id.InRecovery && !isUnconfirmedPrimary(ctx, client) {
		return errors.New("it is still a standby")
	}
	opt.Target = id.Timeline
	opt.SystemID, err = strconv.ParseUint(id.System, 10, 64)
	if err != nil || id.Timeline == 1 {
		return err
	}
	opt.HistoryFile, err = client.History(ctx, id.Timeline)
	if err != nil {
		return err
	}
	opt.History, err = wal.ParseHistory(id.Timeline, opt.HistoryFile)
	return err
}

// historyTimeout is the time limit for the primary's answers.
const historyTimeout = 5 * time.Second
