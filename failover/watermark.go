package failover

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/heliosdb/helios/wal"
)

// A Watermark is what the log knows about the end of the last ready primary's WAL. It keeps an asynchronous
// election from losing more than [Settings.LagLimit], or anything after a shutdown, also when all companions
// have restarted.
//
// Only the engine reads it. So a companion of an earlier release, which skips the command, still agrees
// on the rest of the state.
type Watermark struct {
	// Written is a position that the primary has reached. It is renewed only while a standby lacks more than the limit.
	Written  wal.Position `json:"written,omitzero"`
	Shutdown Shutdown     `json:"shutdown,omitempty"`
	// CommitLSN is the [Report].CommitLSN of the WAL up to Written.
	CommitLSN wal.LSN `json:"commit_lsn,omitempty"`
	// Complete is when the standby with the most WAL last had all commits.
	Complete CommitTime `json:"complete,omitzero"`
}

// An extent describes the WAL of a primary on its timeline.
type extent struct {
	flushed   wal.LSN
	committed wal.LSN // no commit in the flushed WAL ends after it
	certain   wal.LSN // complete records reach at least up to here, so no crash takes that WAL away; 0 if none are known
}

// newExtent returns the extent of WAL with a [Report].CommitLSN, which may be 0.
func newExtent(flushed, commit wal.LSN) extent {
	return extent{flushed: flushed, committed: cmp.Or(commit, flushed), certain: commit}
}

// with adds a later observation. If that covers all WAL of x, it may show that less of it is committed than x assumes.
func (x extent) with(later extent) extent {
	later.certain = max(x.certain, later.certain)
	if later.flushed < x.flushed {
		later.flushed, later.committed = x.flushed, max(x.committed, later.committed)
	}
	return later
}

// commitLSN returns the [Report].CommitLSN of x.
func (x extent) commitLSN() wal.LSN {
	if x.committed > x.certain {
		return 0
	}
	return x.committed
}

// A Shutdown says how far the planned stop of a node, or of the cluster, has come. It is "" if there is none.
//
// The last companions to stop have no majority, and cannot write to the log. So the stop that ends the
// majority already counts as the beginning of the primary's.
type Shutdown string

const (
	// ShutdownBegun means that only the primary itself knows where its WAL ends.
	ShutdownBegun Shutdown = "begun"
	// ShutdownDone means that the primary has acknowledged nothing after the position that it has reported.
	ShutdownDone Shutdown = "done"
)

// recordedShutdown returns the stage of a member's planned stop, once the log has all that follows from it.
func (e *Engine) recordedShutdown(node string) Shutdown {
	stage, logged := e.peer(node).Shutdown, e.state.Watermark
	differs := func(w Watermark) bool {
		return w.Shutdown != logged.Shutdown || (w.Shutdown == ShutdownDone && w.Written != logged.Written)
	}
	changing := e.pending != nil && e.pending.Watermark != nil && differs(*e.pending.Watermark)
	if stage == "" || changing || differs(e.watermark()) {
		return ""
	}
	return stage
}

// resetWatermark is for a primary that has become ready. Companions may still be stopping, so only the
// engine ends a shutdown.
func (s *State) resetWatermark(newTimeline bool) {
	if newTimeline {
		s.Watermark = Watermark{Shutdown: s.Watermark.Shutdown}
	}
	if s.Watermark.Shutdown == ShutdownDone {
		s.Watermark.Shutdown = ShutdownBegun
	}
}

// noteWritten records how far the last ready primary has written while it may have acknowledged commits.
func (e *Engine) noteWritten(r Report) {
	s := e.state
	ownWAL := r.Primary && r.Timeline == s.Timeline && (r.SystemID == 0 || r.SystemID == s.SystemID)
	mayAcknowledge := s.Phase == PhaseReady || r.Shutdown == ShutdownDone
	if r.Node != s.Ruler() || !ownWAL || !mayAcknowledge {
		return
	}
	if r.Lacks != "" { // its WAL says nothing about the commits that it has reported before
		r.CommitLSN = 0
	}
	e.reported = e.reported.with(newExtent(r.LSN, r.CommitLSN))
	e.commitTimes = e.commitTimes.with(e.reported.committed, e.now)
}

// written returns what is known about the WAL of the last ready primary.
func (e *Engine) written() extent {
	w := e.state.Watermark
	if w.Written.Timeline != e.state.Timeline {
		return e.reported
	}
	return newExtent(w.Written.LSN, w.CommitLSN).with(e.reported)
}

// atRisk returns the end of the last ready primary's WAL if the node's promotion may lose commits in it. Otherwise it
// returns zero.
func (e *Engine) atRisk(node string) wal.Position {
	s, p, written := e.state, e.peer(node), e.written()
	keepsCommits := s.SyncSet.Need() > 0 && !s.last().Forced
	hasCommits := p.Timeline == s.Timeline && p.LSN >= written.committed
	if keepsCommits || hasCommits {
		return wal.Position{}
	}
	return wal.Position{Timeline: s.Timeline, LSN: written.flushed}
}

// updateWatermark writes to the log what the next leader must know.
func (e *Engine) updateWatermark() {
	if w := e.watermark(); e.state.Epoch != 0 && w != e.state.Watermark {
		e.propose(Command{Epoch: e.state.Epoch, Watermark: &w})
	}
}

// watermark returns the watermark of the log, with the news of the reports.
func (e *Engine) watermark() Watermark {
	s := e.state
	w, p := s.Watermark, e.peer(s.Ruler())
	serves := s.Phase == PhaseReady && p.WantsLease && p.Epoch == s.Epoch && p.Term == e.term
	switch {
	case p.Shutdown != "":
		w.Shutdown = p.Shutdown
	case serves && e.majorityStays():
		w.Shutdown = ""
	case serves && w.Shutdown == ShutdownDone, w.Shutdown == "" && e.stopEndsMajority():
		w.Shutdown = ShutdownBegun
	}
	if w.Shutdown == ShutdownDone || e.standbyExceedsLimit() {
		written := e.written()
		w.Written, w.CommitLSN = wal.Position{Timeline: s.Timeline, LSN: written.flushed}, written.commitLSN()
		if _, most := e.standbyRange(); most < written.committed { // otherwise the time would change with each report
			w.Complete = cmp.Or(e.completeAt(most), w.Complete)
		}
	}
	return w
}

// majorityStays reports whether most voters report, and are not about to end. Only a report that names this
// term shows that: any other may be from before the companion's stop.
func (e *Engine) majorityStays() bool {
	voters, staying := 0, 0
	for _, m := range e.state.Members {
		if m.NonVoter {
			continue
		}
		voters++
		if e.stays(m.Name) && e.peer(m.Name).Term == e.term {
			staying++
		}
	}
	return 2*staying > voters
}

// stopEndsMajority reports whether a companion is about to leave a primary behind that can no longer reach the log.
func (e *Engine) stopEndsMajority() bool {
	primaryIsGone := !e.heardRecently(e.state.Primary) && e.reached(e.lease.until)
	leaves := func(m Member) bool { return e.heardRecently(m.Name) && e.peer(m.Name).Shutdown != "" }
	return !primaryIsGone && slices.ContainsFunc(e.state.Members, leaves) && !e.majorityStays()
}

// standbyExceedsLimit reports whether a standby may lack more WAL than an election may lose. Without a limit, the default
// counts: the next leader needs the position to wait for the archive, and to report the loss.
func (e *Engine) standbyExceedsLimit() bool {
	s := e.state
	limit := cmp.Or(s.Settings.LagLimit(), Settings{}.LagLimit())
	if s.SyncSet.Need() > 0 {
		return false
	}
	least, _ := e.standbyRange()
	return least.Behind(e.reported.flushed) > limit
}

// standbyRange returns the least and the most WAL of the current timeline that a standby is known to have. Without
// standbys, both are the end of the reported WAL.
func (e *Engine) standbyRange() (least, most wal.LSN) {
	s := e.state
	var all []wal.LSN
	for _, m := range s.Members {
		has := e.peer(s.Primary).Confirmed[m.Name]
		if p := e.peer(m.Name); p.Timeline == s.Timeline {
			has = max(has, p.LSN)
		}
		if !m.Witness && m.Name != s.Primary {
			all = append(all, has)
		}
	}
	if len(all) == 0 {
		return e.reported.flushed, e.reported.flushed
	}
	return slices.Min(all), slices.Max(all)
}

// shortfall returns why only an operator may elect a node whose WAL will end at p, or "" if the engine may.
func (e *Engine) shortfall(p wal.Position) string {
	s := e.state
	if !s.isUnforcedAsync() || p.Timeline != s.Timeline { // forksTooEarly judges a newer timeline
		return ""
	}
	lastReady, end, shutdown := s.Ruler(), e.written().committed, e.watermark().Shutdown
	if shutdown == ShutdownBegun {
		a := e.election.sealed[lastReady]
		if a.Position.LSN == 0 || e.doubt(a) != "" {
			return fmt.Sprintf("the cluster was shut down, and only %s may have the last commits", lastReady)
		}
		end = max(end, a.Position.LSN)
	}
	switch lacks := p.LSN.Behind(end); {
	case shutdown != "" && lacks > 0:
		return fmt.Sprintf("%s was shut down with %d bytes of WAL that no standby has", lastReady, lacks)
	case p.LSN < e.leastWAL():
		return fmt.Sprintf("the newest WAL ends at %s, %d bytes behind %s: max_failover_lag is %d%s",
			p, lacks, lastReady, s.Settings.LagLimit(), e.oldestMissing(p.LSN))
	}
	return ""
}

// forksTooEarly reports whether the node is on a new timeline that leaves out more WAL than an election may lose. A
// companion begins a timeline only with the WAL that its node was elected for, but pg_ctl promote does not.
func (e *Engine) forksTooEarly(a Sealed) bool {
	s := e.state
	forked := a.Position.Timeline > s.Timeline && a.Began != 0
	accepted := slices.ContainsFunc(s.sinceReady(), func(t Transition) bool { return t.Forced && t.To != "" })
	return forked && a.Began < e.leastWAL() && s.isUnforcedAsync() && !accepted
}

// leastWAL returns how far a node must have the WAL of the last ready primary to stay within [Settings.LagLimit].
func (e *Engine) leastWAL() wal.LSN {
	limit := e.state.Settings.LagLimit()
	if limit == 0 {
		return 0
	}
	return wal.LSN(wal.LSN(limit).Behind(e.written().committed))
}

// leastOwnWAL is leastWAL for the last ready primary itself, whose data may have been put back to a snapshot. Only WAL that it
// certainly had counts, and no smaller limit than the default: its flushed WAL may end in an incomplete record of any size, which
// crash recovery drops.
func (e *Engine) leastOwnWAL() wal.LSN {
	return min(e.leastWAL(), wal.LSN(wal.LSN(defaultMaxLag).Behind(e.written().certain)))
}
