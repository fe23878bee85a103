package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/internal/peer"
)

// standbyInterval is the interval between reports of a standby that replays WAL. Lag figures and
// session reads depend on fresh positions.
const standbyInterval = 100 * time.Millisecond

// noLeaseInterval is the interval between reports of a primary without a lease. It is short,
// because commits wait for the lease. After a promotion, the answer to the first report may contain
// no lease, because the leader does not know yet that the primary is ready.
const noLeaseInterval = 10 * time.Millisecond

// A reporter sends the node's reports to the leader, and passes the leader's assignments
// to the node.
type reporter struct {
	s          *Server
	last       failover.Report
	knownEpoch failover.Epoch // the epoch in the log at the time of the last report
}

// run sends reports until ctx ends.
func (r *reporter) run(ctx context.Context) error {
	for ctx.Err() == nil {
		changed := r.s.node.Changed()
		r.knownEpoch = r.s.log.State().Epoch
		answered := r.sendReport(ctx, changed)
		wait := r.interval()
		if !answered {
			wait = min(wait, 50*time.Millisecond)
		}
		r.await(ctx, changed, wait)
	}
	return context.Cause(ctx)
}

// await returns when the next report is due: after d, when the node changes, or when a
// new epoch begins.
func (r *reporter) await(ctx context.Context, changed <-chan struct{}, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	for {
		s, moved := r.s.log.Watch()
		if s.Epoch != r.knownEpoch {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
			return
		case <-t.C:
			return
		case <-moved:
		}
	}
}

// interval returns the time until the next report. A primary that waits for its lease reports soon.
// Other reports are aligned with the periodic work of this process, which saves wake-ups.
func (r *reporter) interval() time.Duration {
	lease := r.s.log.State().Settings.Lease
	switch {
	case r.last.WantsLease && r.s.node.LeaseRemaining() <= 0:
		return noLeaseInterval
	case r.last.WantsLease && lease > 0:
		return wait.Next(lease / 5)
	case r.last.Postgres == failover.ServerUp && !r.last.Primary && r.s.node.Picture().ReplayLSN != r.last.ReplayLSN:
		return wait.Next(min(standbyInterval, r.s.cfg.Interval))
	}
	return wait.Next(r.s.cfg.Interval)
}

// sendReport sends one report. It stops waiting for the answer when the node changes. It
// returns false if the report was not answered.
func (r *reporter) sendReport(ctx context.Context, changed <-chan struct{}) bool {
	report := r.s.report()
	r.last = report
	sent := r.s.node.Clock()
	ctx, cancel := context.WithTimeoutCause(ctx, r.answerTimeout(), errors.New("the leader has not answered in time"))
	defer cancel()
	type result struct {
		as  failover.Assignment
		err error
	}
	done := make(chan result, 1)
	r.s.work.Go(func() {
		as, err := r.s.askLeader(ctx, report)
		done <- result{as, err}
	})
	select {
	case got := <-done:
		if got.err != nil {
			r.s.logger.DebugContext(ctx, "a report was not answered by the leader", "error", got.err)
			return false
		}
		r.assign(ctx, got.as, sent)
		return true
	case <-changed:
		return true // run sends the next report at once
	}
}

// assign passes an assignment to the node. It waits for that only until ctx ends: the node stores a new epoch, and the
// reports must go on if its disk hangs.
func (r *reporter) assign(ctx context.Context, as failover.Assignment, sent time.Duration) {
	assigned := make(chan struct{})
	r.s.work.Go(func() {
		defer close(assigned)
		r.s.node.Assign(as, sent)
	})
	select {
	case <-assigned:
	case <-ctx.Done():
	}
}

// answerTimeout is the time after which an unanswered report is sent again.
func (r *reporter) answerTimeout() time.Duration {
	if lease := r.s.log.State().Settings.Lease; r.last.WantsLease && lease > 0 {
		return lease * 2 / 5
	}
	return time.Second
}

// report returns the node's report. It adds the facts that the node does not know, such as a
// restart of the companion.
func (s *Server) report() failover.Report {
	r := s.node.Report()
	r.Node = s.cfg.Self.Name
	if r.Run == 0 { // a witness does not number its reports
		r.Run, r.Seq = s.run, s.seq.Add(1)
	}
	r.Problems = append(r.Problems, s.cfg.hook.Problems()...)
	r.Problems = append(r.Problems, s.cfg.identity.Problems(time.Now())...)
	if left := s.leaving.Load(); left > 0 {
		r.Restarting = time.Duration(left)
	}
	s.parting.Load().addTo(&r)
	return r
}

// askLeader sends a report to the leader and returns its assignment.
func (s *Server) askLeader(ctx context.Context, r failover.Report) (failover.Assignment, error) {
	if s.conductor.isLeading() {
		return s.conductor.report(ctx, r)
	}
	name, addr := s.log.Leader()
	if name == s.cfg.Self.Name || name == "" {
		return failover.Assignment{}, fmt.Errorf("no leader is known")
	}
	var as failover.Assignment
	err := s.peers.Call(ctx, addr, peer.PathReport, r, &as)
	return as, err
}
