package restart

import (
	"strings"

	"github.com/heliosdb/helios/failover"
)

// A standard says when another replica counts for commits, and when for a failover. Each function
// returns why it does not, or nil.
type standard struct {
	confirms, takesOver func(node string) *Refusal
}

// soon is the standard for a new order. A replica that streams counts, because the steps can wait until it
// has caught up.
func (c Cluster) soon() standard { return standard{confirms: c.idle, takesOver: c.idle} }

// now is the standard for a step that is about to stop a server.
func (c Cluster) now(o failover.Restart) standard {
	return standard{
		confirms: func(node string) *Refusal {
			if why := c.idle(node); why != nil || c.State.SyncSet.Has(node) {
				return why
			}
			return refuse(hintRepair, "%s does not confirm commits yet", node)
		},
		takesOver: func(node string) *Refusal { return c.behind(node, o.Mark) },
	}
}

// obstacle returns why a step must not stop its server, or nil.
func (c Cluster) obstacle(o failover.Restart, step failover.RestartStep, by standard) *Refusal {
	if why := c.unstoppable(o, step.Node); why != nil {
		return why
	}
	if why := c.Objections[step.Node]; why != "" {
		return refuse("correct that on "+step.Node, "%s is not stopped: %s", step.Node, why)
	}
	switch step.Method {
	case failover.RestartInPlace:
		return nil
	case failover.RestartSwitchover:
		return c.handOver(o, by)
	case failover.RestartReplica:
	}
	if o.Force {
		return nil
	}
	return c.needed(step.Node, by)
}

// handOver returns why the primary must not restart by a switchover, or nil. One replica becomes the
// primary, and the others must be enough until the old primary is back.
func (c Cluster) handOver(o failover.Restart, by standard) *Refusal {
	const hint = "repair or add a replica, or add --in-place"
	node, settings := c.State.Primary, c.State.Settings
	successors, unfit := c.count(node, c.canTakeOver, by.takesOver)
	confirming, idle := c.count(node, c.canConfirm, by.confirms)
	switch {
	case successors == 0:
		return refuse(hint, "no replica can take over from %s%s", node, unfit)
	case o.Force:
		return nil
	case settings.Mode == failover.Semisync && settings.MinReplicas > 0 && confirming <= settings.MinReplicas:
		return refuse(hint+" or --force", "commits would wait while %s restarts: after a switchover too few replicas are left%s", node, idle)
	case successors == 1:
		return refuse(hint+" or --force", "no failover would be possible while %s restarts: after a switchover no replica can take over%s", node, unfit)
	}
	return nil
}

// needed returns why the cluster cannot do without a replica for a moment, or nil.
func (c Cluster) needed(node string, by standard) *Refusal {
	const hint = "repair or add a replica; --force restarts all the same"
	m, _ := c.State.Member(node)
	r, settings := c.Reports[node], c.State.Settings
	switch {
	case r.Paused:
		return refuse("run SELECT pg_wal_replay_resume() there, or add --force", "the replay of %s is paused, and a restart would resume it", node)
	case !r.Streaming:
		return nil // it serves neither commits nor a failover
	}
	if settings.Mode == failover.Semisync && c.canConfirm(m) {
		if n, others := c.count(node, c.canConfirm, by.confirms); n < settings.MinReplicas {
			return refuse(hint, "commits would wait while %s restarts: they need %d other replicas, and %d are available%s", node, settings.MinReplicas, n, others)
		}
	}
	if n, others := c.count(node, c.canTakeOver, by.takesOver); n == 0 && c.canTakeOver(m) {
		return refuse(hint, "no failover would be possible while %s restarts: no other replica can take over%s", node, others)
	}
	return nil
}

// count returns the number of replicas besides except that are meant for a task and able to do it. The
// text has the reasons of those that are not able, in parentheses.
func (c Cluster) count(except string, meant func(failover.Member) bool, unable func(string) *Refusal) (n int, text string) {
	var reasons []string
	for _, m := range c.replicas() {
		if m.Name == except || !meant(m) {
			continue
		}
		if why := unable(m.Name); why != nil {
			reasons = append(reasons, why.Why)
		} else {
			n++
		}
	}
	if len(reasons) > 0 {
		text = " (" + strings.Join(reasons, "; ") + ")"
	}
	return n, text
}
