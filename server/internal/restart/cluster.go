package restart

import (
	"fmt"
	"slices"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// A Cluster is the input of the decisions.
type Cluster struct {
	State *failover.State
	// Reports has a report of each node whose companion answers. None is older than State.
	Reports map[string]failover.Report
	// Objections has the reason of each node that has refused to stop its server.
	Objections map[string]string
}

// A Refusal says why a restart cannot go on.
type Refusal struct {
	Why  string
	Hint string // what to do about it
}

func refuse(hint, format string, args ...any) *Refusal {
	return &Refusal{Why: fmt.Sprintf(format, args...), Hint: hint}
}

const hintRepair = "helios doctor shows what is wrong"

func (c Cluster) primary() failover.Report { return c.Reports[c.State.Primary] }

// absent returns why a node's server is not known to be up, or nil.
func (c Cluster) absent(node string) *Refusal {
	r, ok := c.Reports[node]
	ended := slices.IndexFunc(r.Problems, func(p topology.Problem) bool { return p.Code == "postgres_ended" })
	switch {
	case !ok:
		return refuse(hintRepair, "the companion of %s does not answer", node)
	case r.Postgres != failover.ServerUp && ended >= 0: // Reason lacks the cause during each new attempt to start
		return refuse(hintRepair, "%s is not up: %s", node, r.Problems[ended].What)
	case r.Postgres != failover.ServerUp && r.Reason != "":
		return refuse(hintRepair, "PostgreSQL of %s is %s: %s", node, r.Postgres, r.Reason)
	case r.Postgres != failover.ServerUp:
		return refuse(hintRepair, "PostgreSQL of %s is %s", node, r.Postgres)
	case r.NextStart == nil:
		return refuse(hintRepair, "the settings of %s are not known yet", node)
	}
	return nil
}

// refuses reports whether the server of a replica runs, but refuses every session.
func (c Cluster) refuses(node string) bool {
	return node != c.State.Primary && slices.ContainsFunc(c.Reports[node].Problems, func(p topology.Problem) bool { return p.Code == "refuses_sessions" })
}

// unstoppable is like absent, for a server that the order is to stop. Of a replica that refuses every session, the
// companion cannot check all that its next start needs, so it is stopped only by force.
func (c Cluster) unstoppable(o failover.Restart, node string) *Refusal {
	if o.Force && c.refuses(node) {
		return nil
	}
	return c.absent(node)
}

// backlog is how many bytes of WAL a replica may lack and still count as caught up, as in a switchover.
const backlog = 16 << 20

// behind returns why a replica has not caught up with the primary and with mark, or nil.
func (c Cluster) behind(node string, mark wal.LSN) *Refusal {
	r, end := c.Reports[node], c.primary().LSN
	switch why := c.idle(node); {
	case why != nil:
		return why
	case r.ReplayLSN < min(mark, end) || r.ReplayLSN.Behind(end) > backlog: // after a failover, the WAL may end before mark
		return refuse("helios lag shows its progress", "%s has not caught up", node)
	}
	return nil
}

// idle returns why a replica does not receive and replay the primary's WAL, or nil.
func (c Cluster) idle(node string) *Refusal {
	switch r, why := c.Reports[node], c.absent(node); {
	case why != nil:
		return why
	case r.Primary || !r.Streaming || r.Epoch != c.State.Epoch:
		return refuse(hintRepair, "%s does not stream", node)
	case r.Paused:
		return refuse("run SELECT pg_wal_replay_resume() there", "the replay of %s is paused", node)
	}
	return nil
}

// delayed reports whether a replica replays late on purpose. It never catches up, and after a start it
// streams only when it has replayed the WAL that it has.
func (c Cluster) delayed(node string) bool { return c.Reports[node].ApplyDelay != "" }

// replicas returns the members with a server, except the primary.
func (c Cluster) replicas() []failover.Member {
	var all []failover.Member
	for _, m := range c.State.Members {
		if !m.Witness && m.Name != c.State.Primary {
			all = append(all, m)
		}
	}
	return all
}

// canTakeOver reports whether a replica is meant to become the primary when that fails.
func (c Cluster) canTakeOver(m failover.Member) bool { return m.Candidate() && !c.delayed(m.Name) }

// canConfirm reports whether commits may wait for a replica.
func (c Cluster) canConfirm(m failover.Member) bool { return m.CanSync() && !c.delayed(m.Name) }
