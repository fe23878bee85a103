package restart

import (
	"maps"
	"slices"

	"github.com/heliosdb/helios/failover"
)

// Plan returns a new order with its steps, or why it is refused. An order without steps is done.
func Plan(o failover.Restart, c Cluster) (failover.Restart, *Refusal) {
	s := c.State
	if s.Phase != failover.PhaseReady || s.Switchover != nil {
		return o, refuse("repeat the order when helios status shows a primary", "the primary is changing")
	}
	nodes := []string{o.Node}
	switch m, ok := s.Member(o.Node); {
	case o.Node == "":
		nodes = []string{s.Primary}
		for _, m := range c.replicas() {
			nodes = append(nodes, m.Name)
		}
	case !ok || m.Witness:
		return o, refuse("helios status lists the nodes", "%s is not a member with a PostgreSQL server", o.Node)
	}
	var why *Refusal
	o.Steps, why = c.arrange(o, nodes)
	if why != nil {
		return o, why
	}
	o.Status, o.Mark, o.Revision = failover.RestartDone, c.primary().LSN, 1
	if s.Restart != nil {
		o.Revision = s.Restart.Revision + 1
	}
	for _, step := range o.Steps {
		if step.Status == failover.RestartSkipped {
			continue
		}
		if why := c.obstacle(o, step, c.soon()); why != nil {
			return o, why
		}
		o.Status = failover.RestartRunning
	}
	return o, nil
}

// arrange returns the steps for the given nodes.
func (c Cluster) arrange(o failover.Restart, nodes []string) ([]failover.RestartStep, *Refusal) {
	if why := c.absent(c.State.Primary); why != nil {
		return nil, why
	}
	own, _ := pending(c.primary(), c.primary())
	withPrimary := slices.Contains(nodes, c.State.Primary) && (!o.Pending || len(own) > 0)
	before, after := []failover.RestartStep{}, []failover.RestartStep{}
	for _, m := range c.replicas() {
		if !slices.Contains(nodes, m.Name) {
			continue
		}
		switch why := c.unstoppable(o, m.Name); {
		case why != nil && m.Maintenance && o.Node == "":
			before = append(before, failover.RestartStep{Node: m.Name, Method: failover.RestartReplica, Status: failover.RestartSkipped})
			continue
		case why != nil && c.refuses(m.Name):
			return nil, refuse("--force restarts it all the same", "%s", why.Why)
		case why != nil:
			return nil, refuse(hintRepair+"; the order skips a node that is in maintenance and not up", "%s", why.Why)
		}
		now, later := pending(c.Reports[m.Name], c.primary())
		if !o.Pending || len(now) > 0 {
			before = append(before, planned(m.Name, failover.RestartReplica, now))
		}
		if withPrimary && len(later) > 0 {
			after = append(after, planned(m.Name, failover.RestartReplica, later))
		}
	}
	if !withPrimary {
		return before, nil
	}
	if why := c.tooLow(before); why != nil && !o.Force {
		return nil, why
	}
	return slices.Concat(before, []failover.RestartStep{planned(c.State.Primary, c.method(o, own, before), own)}, after), nil
}

func planned(node string, method failover.RestartMethod, settings []string) failover.RestartStep {
	return failover.RestartStep{Node: node, Method: method, Status: failover.RestartPlanned, Settings: settings}
}

// method returns how the primary is restarted. own are its pending settings, and before the steps that
// precede it. After a switchover, applications get the settings of another node. So the primary stays
// unless each possible successor gets the same changes first. A successor also keeps the limits that it
// has needed as a replica, so a switchover lowers none. And it lacks some slots, and the rows of unlogged tables.
func (c Cluster) method(o failover.Restart, own []string, before []failover.RestartStep) failover.RestartMethod {
	successors := slices.DeleteFunc(c.replicas(), func(m failover.Member) bool { return !c.canTakeOver(m) })
	if o.InPlace || len(successors) == 0 || lowers(c.primary(), own) || c.switchoverLoses() {
		return failover.RestartInPlace
	}
	for _, m := range successors {
		theirs, _ := stepOf(before, m.Name)
		if slices.ContainsFunc(own, func(name string) bool { return !slices.Contains(theirs.Settings, name) }) {
			return failover.RestartInPlace
		}
	}
	return failover.RestartSwitchover
}

// switchoverLoses reports whether the primary has slots or unlogged tables that a successor would lack.
func (c Cluster) switchoverLoses() bool {
	r := c.primary()
	uncopied := slices.ContainsFunc(c.replicas(), func(m failover.Member) bool {
		return c.canTakeOver(m) && slices.ContainsFunc(r.LogicalSlots, func(slot string) bool { return !slices.Contains(c.Reports[m.Name].LogicalSlots, slot) })
	})
	return uncopied || len(r.BoundSlots) > 0 || (r.NextStart != nil && r.NextStart.Unlogged)
}

func stepOf(steps []failover.RestartStep, node string) (failover.RestartStep, bool) {
	i := slices.IndexFunc(steps, func(s failover.RestartStep) bool { return s.Node == node })
	if i < 0 {
		return failover.RestartStep{}, false
	}
	return steps[i], true
}

// tooLow refuses to raise a limit on the primary above that of a replica, which would stop its replay.
// before are the steps that precede the primary's.
func (c Cluster) tooLow(before []failover.RestartStep) *Refusal {
	limits := limitsOf(c.primary())
	for _, name := range slices.Sorted(maps.Keys(limits)) {
		want := limits[name].Configured
		if want <= limits[name].Running {
			continue
		}
		for _, m := range c.replicas() {
			theirs, known := limitsOf(c.Reports[m.Name])[name]
			switch _, restarts := stepOf(before, m.Name); {
			case !known, restarts && theirs.Configured >= want, !restarts && theirs.Running >= want:
			case theirs.Configured >= want:
				return refuse("run helios restart --pending, which restarts the replicas first",
					"the primary would get %s = %d, but the replica %s still runs with %d", name, want, m.Name, theirs.Running)
			default:
				return refuse("give all nodes the same value, as helios parameters set does",
					"the primary would get %s = %d, but the configuration of the replica %s has %d", name, want, m.Name, theirs.Configured)
			}
		}
	}
	return nil
}
