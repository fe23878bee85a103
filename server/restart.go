package server

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/peer"
	"github.com/heliosdb/helios/server/internal/restart"
)

// Paths of the calls of a restart.
const (
	pathInspect = "/peer/restart/inspect"
	pathRestart = "/peer/restart/replica"
)

type (
	// An inspectCall asks for a node's report. With Check, the node first checks that its server would
	// come back after a stop. With Unlogged, it looks for unlogged relations. With Quick, it does not
	// read settings that are missing in the report.
	inspectCall struct{ Check, Unlogged, Quick bool }
	inspection  struct {
		Report    failover.Report
		Objection string // why the server must not be stopped; "" if it may, or was not checked
		Unlogged  bool   // the call has asked for unlogged relations, and there are some
	}
	// A restartCall stops the replica whose postmaster started at StartedAt.
	restartCall struct{ StartedAt time.Time }
)

// handleInspect answers an inspectCall.
func (s *Server) handleInspect(ctx context.Context, in inspectCall) (inspection, error) {
	if !s.node.restarts {
		return inspection{Report: s.Local(), Objection: cannotRestart}, nil
	}
	var out inspection
	if r := s.node.Picture(); r.Postgres == failover.ServerUp && !in.Quick && (in.Check || r.NextStart == nil) {
		if err := s.node.CheckRestart(ctx); err != nil && in.Check {
			out.Objection = err.Error()
		}
	}
	out.Report, out.Unlogged = s.Local(), in.Unlogged && s.node.HasUnlogged()
	return out, nil
}

// handleRestart answers a restartCall.
func (s *Server) handleRestart(ctx context.Context, in restartCall) (empty, error) {
	return empty{}, s.node.RestartReplica(ctx, in.StartedAt)
}

// checkBudget limits an inspectCall with Check, which runs programs and logs in to other nodes.
const checkBudget = 20 * time.Second

// inspect asks all nodes for their reports. The nodes for which check returns true are checked first.
func (s *Server) inspect(ctx context.Context, state *failover.State, check func(node string) bool) restart.Cluster {
	c := restart.Cluster{State: state, Reports: map[string]failover.Report{}, Objections: map[string]string{}}
	answers := askNodes(state.Members, func(m failover.Member) (inspection, error) {
		call, budget := inspectCall{Check: check(m.Name)}, peer.CallBudget
		if call.Check {
			budget = checkBudget
		}
		return callNode(ctx, s, budget, m.Name, pathInspect, call, s.handleInspect)
	})
	for _, a := range answers {
		if a.err == nil {
			c.Reports[a.node], c.Objections[a.node] = a.out.Report, a.out.Objection
		}
	}
	return c
}

// restartLimit is the default of api.Restart.Limit.
const restartLimit = 5 * time.Minute

// planRestart returns an order with its steps. isNew is false if the log has the order already: the same
// ID, or a running order for the same nodes.
func (s *Server) planRestart(ctx context.Context, r api.Restart, by string) (o failover.Restart, isNew bool, err error) {
	state := s.log.State()
	switch last := state.Restart; {
	case last != nil && last.ID == r.ID, last.Running() && r.Matches(last):
		return *last, false, nil
	case last.Running():
		return o, false, refused("helios status shows it, and helios restart --cancel ends it", "another restart is under way")
	}
	if err := s.requireFormat(ctx, failover.FormatOperations, "helios restart"); err != nil {
		return o, false, err
	}
	o = failover.Restart{
		ID: cmp.Or(r.ID, rand.Text()), By: by, At: time.Now(), Node: r.Node, Pending: r.Pending, InPlace: r.InPlace, Force: r.Force,
		Limit: cmp.Or(time.Duration(r.Limit), restartLimit),
	}
	o, why := restart.Plan(o, s.inspect(ctx, state, func(string) bool { return true }))
	if why != nil {
		return o, false, refused(why.Hint, "%s", why.Why)
	}
	return o, true, nil
}

// beginRestart writes an order to the log. The [restarter] of the leader carries it out.
func (s *Server) beginRestart(ctx context.Context, r api.Restart, by string) error {
	o, isNew, err := s.planRestart(ctx, r, by)
	if !isNew {
		return err
	}
	err = s.propose(ctx, failover.Command{Restart: &failover.RestartChange{Restart: o}})
	if now := s.log.State().Restart; err != nil && now.Running() && r.Matches(now) {
		return nil // the same order has arrived twice
	}
	return err
}

// restartSteps answers the dry run of a restart.
func (s *Server) restartSteps(ctx context.Context, r api.Restart) ([]string, error) {
	o, _, err := s.planRestart(ctx, r, "")
	if err != nil {
		return nil, err
	}
	var steps []string
	for _, step := range slices.DeleteFunc(slices.Clone(o.Steps), func(s failover.RestartStep) bool { return s.Status == failover.RestartDone }) {
		steps = append(steps, step.String())
	}
	return steps, nil
}

// cancelRestart ends the running restart, if there is one.
func (s *Server) cancelRestart(ctx context.Context, by string) error {
	for {
		o := s.log.State().Restart
		if !o.Running() {
			return nil
		}
		err := s.propose(ctx, failover.Command{Restart: restart.Cancel(o, by)})
		if err == nil || s.log.State().Restart.Revision == o.Revision { // otherwise the restart has progressed meanwhile
			return err
		}
	}
}

// cancelSteps answers the dry run of cancelRestart.
func (s *Server) cancelSteps() []string {
	if !s.log.State().Restart.Running() {
		return nil
	}
	return []string{"cancel the restart that is under way"}
}
