package server

import (
	"context"
	"fmt"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/agent"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/peer"
	"github.com/heliosdb/helios/wal"
)

// ErrHalt is the cause for the context of [Run] that ends the whole node, because its machine
// or container stops. A primary first hands over its role. Then PostgreSQL is shut down.
var ErrHalt = agent.ErrHalt

// restartGrace is the time for which the leader waits for a companion that has announced
// a restart.
const restartGrace = 5 * time.Second

// leaveBudget limits the time for each announcement to the leader.
const leaveBudget = 2 * time.Second

// A parting is how far a companion has come on its way out.
type parting struct {
	stage failover.Shutdown
	end   wal.Position // with ShutdownDone: the primary has acknowledged nothing after it
}

// addTo adds the stage to a report. p may be nil.
func (p *parting) addTo(r *failover.Report) {
	if p == nil {
		return
	}
	r.Shutdown = p.stage
	if p.stage == failover.ShutdownDone {
		r.Primary, r.Timeline, r.LSN = true, p.end.Timeline, p.end.LSN
		r.CommitLSN = 0 // it describes the WAL up to the LSN that was replaced
	}
}

// depart does all that must precede the end of the companion. If halts is true, the whole node ends.
func (s *Server) depart(ctx context.Context, halts bool) {
	away, budget := restartGrace, leaveBudget
	if halts {
		s.handOver(ctx)
		away = 0 // the leader must not wait for this node
	}
	s.leaving.Store(int64(away))
	answered, recorded := s.recordParting(ctx, parting{stage: failover.ShutdownBegun})
	if end := s.node.Finish(ctx, halts); recorded && end.LSN != 0 {
		answered, _ = s.recordParting(ctx, parting{failover.ShutdownDone, end})
	}
	if !answered {
		budget = peer.DialBudget // there is no leader to wait for again
	}
	ctx, cancel := context.WithTimeout(ctx, budget)
	defer cancel()
	s.Leave(ctx, away)
}

// recordParting reports a stage until the log has it, so that no later election loses commits. A leader of an
// earlier release answers, but records nothing.
func (s *Server) recordParting(ctx context.Context, p parting) (answered, recorded bool) {
	s.parting.Store(&p)
	if !s.members.IsAdmitted() {
		return false, false
	}
	ctx, cancel := context.WithTimeout(ctx, leaveBudget)
	defer cancel()
	err := wait.Until(ctx, 10*time.Millisecond, func() (bool, error) {
		as, err := s.askLeader(ctx, s.report())
		answered = answered || err == nil
		return as.Shutdown == p.stage, nil
	})
	return answered, err == nil
}

// handOverBudget limits the switchover before a node halts.
const handOverBudget = 25 * time.Second

// handsOver reports whether a node that halts gives the role of the primary away. Like a failover, that
// does not happen while the operator has switched automatic changes off.
func handsOver(state *failover.State, node string) bool {
	automatic := !state.Paused && state.Settings.AutoFailover
	return state.Primary == node && automatic && len(state.Members) > 1
}

// handOver moves the role of the primary to another node, if this node has it. The leader checks the
// conditions again, because this companion may not know of a pause yet.
func (s *Server) handOver(ctx context.Context) {
	self := s.cfg.Self.Name
	if !handsOver(s.log.State(), self) {
		return
	}
	if slots, unlogged := s.Local().BoundSlots, s.node.HasUnlogged(); unlogged || len(slots) > 0 {
		s.logger.WarnContext(ctx, "the next primary will lack unlogged rows or replication slots", "unlogged", unlogged, "slots", slots)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, handOverBudget, fmt.Errorf("not done within %v", handOverBudget))
	defer cancel()
	if err := s.Do(ctx, api.Order{By: self, Switchover: &api.Switchover{Force: true}, Halting: self}); err != nil {
		s.logger.WarnContext(ctx, "the primary stops without a switchover", "error", err)
	}
}
