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
func (cp *copier) rejoin(ctx context.Context, as failover.Assignment) error {
	return cp.becomeStandby(ctx, as, pgctl.Follow)
}

// becomeStandby makes the server a standby of the primary. The parameter from is the first method
// to try.
func (cp *copier) becomeStandby(ctx context.Context, as failover.Assignment, from pgctl.Rung) error {
	began := cp.clock()
	if cp.pg.Running() {
		cp.host.noteStarting("becoming a standby of " + as.Primary.Name)
		if err := cp.pg.HardStop(ctx, stopBudget); err != nil {
			return cp.host.noteStartResult(err)
		}
	}
	cp.closeArchive(ctx)
	opt, err := cp.planRejoin(ctx, as, from)
	if err != nil {
		return cp.host.noteStartResult(err)
	}
	cp.host.noteStarting("becoming a standby of " + as.Primary.Name)
	if err := cp.saveUnarchived(ctx, opt); err != nil {
		return cp.host.noteStartResult(err)
	}
	if err := cp.pg.Configure(cp.cfg.settings()); err != nil {
		return cp.host.noteStartResult(err)
	}
	// Call sourceFrom only after planRejoin, because sourceFrom records the data as WAL of the present
	// epoch.
	if err := cp.source.sourceFrom(as); err != nil {
		return cp.host.noteStartResult(err)
	}
	watched, finish := cp.watchIntruders(ctx)
	opt.Command = cp.cloneCommand(ctx, as.Primary)
	done, err := cp.copyFrom(watched, as.Primary, opt)
	finish()
	if err != nil && !errors.Is(err, pgctl.ErrStarting) {
		return cp.host.noteStartResult(err)
	}
	if err := cp.promises.change(func(p *promise) { p.ForeignWAL = false }); err != nil {
		return cp.host.noteStartResult(err)
	}
	cp.host.noteStandby(opt.Primary)
	cp.mu.Lock()
	cp.rejoining = rejoining{string(done.Rung), began}
	cp.mu.Unlock()
	cp.log.InfoContext(ctx, "the server is now a replica", "of", as.Primary.Name, "by", string(done.Rung), "was", done.Was.Position,
		"fork", done.Fork, "diverged", done.Diverged, "kept", cmp.Or(done.Archived, done.Kept), "took", (cp.clock() - began).Round(time.Millisecond))
	return cp.host.noteStartResult(nil)
}

// copyFrom makes the server a standby of m.
func (cp *copier) copyFrom(ctx context.Context, m failover.Member, opt pgctl.RejoinOptions) (pgctl.Rejoined, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	cp.mu.Lock()
	cp.copying = copying{m.Name, cancel}
	cp.mu.Unlock()
	defer func() {
		cp.mu.Lock()
		defer cp.mu.Unlock()
		cp.copying = copying{}
	}()
	return cp.rejoinFiles(ctx, opt)
}

// A rejoining describes how and when the server was last made a standby. It is cleared when the
// server streams.
type rejoining struct {
	by    string // the method; "" if the server streams again, or was never made a standby
	began time.Duration
}

// countRejoin counts a server that streams again.
func (cp *copier) countRejoin() {
	cp.mu.Lock()
	back := cp.rejoining
	cp.rejoining = rejoining{}
	cp.mu.Unlock()
	if back.by != "" {
		cp.cfg.Metrics.Rejoined(back.by, cp.clock()-back.began)
	}
}

// planRejoin decides how the server becomes a standby of the primary.
func (cp *copier) planRejoin(ctx context.Context, as failover.Assignment, from pgctl.Rung) (pgctl.RejoinOptions, error) {
	opt := pgctl.RejoinOptions{
		Source: cp.cfg.serverConninfo(as.Primary), Primary: cp.host.standbyConninfo(as.Primary), From: from, DropOld: true, StartLimit: startLimit,
	}
	if err := cp.readHistory(ctx, as.Primary, &opt); err != nil {
		return opt, fmt.Errorf("agent: cannot read the timeline history of %s: %w", as.Primary.Name, err)
	}
	if opt.Target < as.Timeline {
		return opt, fmt.Errorf("agent: %s is on timeline %s, but the cluster is on %s", as.Primary.Name, opt.Target, as.Timeline)
	}
	local, err := cp.pg.LocalData(ctx)
	if ctx.Err() != nil {
		return opt, context.Cause(ctx)
	}
	if errors.Is(err, pgctl.ErrToolRuns) { // this says nothing about the data
		return opt, err
	}
	if err != nil && cp.cfg.otherCluster(local.SystemID) == "" { // the end and the origin of the WAL are unknown: only a clone helps
		cp.log.WarnContext(ctx, "cannot read the state of the data directory: cloning it again", "error", err)
		opt.From, opt.DropOld = pgctl.Reclone, false
		return opt, cp.promises.change(func(p *promise) { p.ForeignWAL = true })
	}
	known := cp.localData(local)
	known.Differs, err = cp.compareWAL(ctx, as.Primary, local, opt)
	if err != nil {
		return opt, fmt.Errorf("agent: cannot compare the WAL with that of %s: %w", as.Primary.Name, err)
	}
	if err := cp.promises.change(func(p *promise) { p.ForeignWAL = known.Foreign }); err != nil {
		return opt, err
	}
	opt.DropOld = !known.Foreign && !known.Differs // data of another origin is kept, because WAL that exists only there cannot be saved separately
	plan := failover.Rejoin(known, opt.History, opt.Target, opt.SystemID)
	if plan != cp.loggedPlan {
		cp.log.InfoContext(ctx, "chose how the server becomes a replica", "step", string(plan.Step), "reason", plan.Reason)
		cp.loggedPlan = plan
	}
	otherHistory := known.Foreign || known.Differs || known.Position.Timeline >= opt.Target
	if plan.Step != failover.RejoinStart && otherHistory {
		cp.relay.Forget() // the relay's buffer may contain WAL of the wrong timeline
	}
	cp.host.noteAhead("")
	if known.Ahead(opt.Target) {
		cp.host.noteAhead(plan.Reason)
	}
	switch plan.Step {
	case failover.RejoinStart:
	case failover.RejoinRewind:
		opt.From = slowerRung(from, pgctl.Rewind)
	case failover.RejoinClone:
		opt.From = pgctl.Reclone
	case failover.RejoinQuarantine:
		order := cp.promises.get()
		mayReplace := order.CloneWanted && (order.CloneForced || !cp.host.Picture().Ahead)
		primaryKnown := opt.Target != 0 && opt.SystemID != 0
		if !mayReplace || !primaryKnown {
			return opt, errors.New("the data directory is left alone: " + plan.Reason)
		}
		// An operator asked for a new clone. The old data exists nowhere else, so it is kept beside
		// the new directory.
		opt.From, opt.DropOld, opt.ReplaceForeign = pgctl.Reclone, false, true
		cp.host.noteAhead("")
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
func (cp *copier) localData(d pgctl.LocalData) failover.LocalData {
	local := failover.LocalData{
		Empty: d.Empty, SystemID: d.SystemID, Position: d.Position, History: d.History, CleanShutdown: d.CleanShutdown, CanRewind: d.CanRewind,
		Standby: cp.cfg.isReplica(),
	}
	local.Foreign = cp.isAstray(d.Position)
	local.Forgotten = cp.cfg.State != nil && cp.cfg.State().Forgotten(cp.promises.get().WALEpoch)
	return local
}

// isAstray reports whether the data, whose WAL ends at p, came from a primary that never became
// ready. The cluster may have used the number of that primary's timeline again.
func (cp *copier) isAstray(p wal.Position) bool {
	promised := cp.promises.get()
	return promised.ForeignWAL || (cp.cfg.State != nil && cp.cfg.State().Astray(promised.WALEpoch, p))
}

// unproven reports whether the last WAL was received in an older epoch that never became ready.
// Only the next ready epoch shows whether the cluster has this WAL. The answer comes from the local
// copy of the log. The result behind is true if this copy lacks entries that the leader had, as it
// may after a start.
func (cp *copier) unproven(as failover.Assignment) (unproven, behind bool) {
	taken := cp.promises.get().WALEpoch
	if cp.cfg.State == nil || taken >= as.Epoch {
		return false, false
	}
	s := cp.cfg.State()
	missesReady := s.Phase != failover.PhaseReady && as.Phase == failover.PhaseReady
	behind = s.Epoch < as.Epoch || (s.Epoch == as.Epoch && missesReady)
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
func (cp *copier) readHistory(ctx context.Context, m failover.Member, opt *pgctl.RejoinOptions) error {
	ctx, cancel := context.WithTimeoutCause(ctx, historyTimeout, fmt.Errorf("no answer within %v", historyTimeout))
	defer cancel()
	cfg, err := cp.cfg.PeerConn(m, false)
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

// compareWAL returns whether the stopped server's WAL differs from the primary's where both should be
// the same: at its end, or at the fork if it ends after that.
func (cp *copier) compareWAL(ctx context.Context, primary failover.Member, local pgctl.LocalData, opt pgctl.RejoinOptions) (bool, error) {
	sameSystem := !local.Empty && !local.Broken && local.SystemID == opt.SystemID
	if !sameSystem || !opt.History.Ancestor(local.Position.Timeline, opt.Target) {
		return false, nil
	}
	at := local.Position
	fork, _ := local.Fork(opt.Target, opt.History)
	at.LSN = min(at.LSN, fork)
	if at.LSN <= cp.files.began(at.Timeline) {
		return false, nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, historyTimeout, fmt.Errorf("no answer within %v", historyTimeout))
	defer cancel()
	cfg, err := cp.cfg.PeerConn(primary, false)
	if err != nil {
		return false, err
	}
	return cp.files.differsFrom(ctx, cfg, at)
}
