package nodes

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/topology"
)

// members holds the nodes that companions report. The key is the companions' name for the node.
type members map[string]*member

// A member is a node that companions report.
type member struct {
	addr   string    // address that companions report
	since  time.Time // when it was first reported
	node   string    // name of the same server in the view, which may differ from addr; "" if not known
	listed bool      // whether the newest bulletin names it
}

// maxReported is the maximum number of nodes that are added because companions report them.
// Without this limit, a server that pretends to be a companion could make the driver connect to
// any number of hosts.
const maxReported = 64

// followMembers adds nodes that companions report to the cluster. It removes them when they are no
// longer reported, unless the DSN or AddReplica has named them. It ignores companions that report
// another system identifier than the probes. A node is added only when it is clear that it is not a
// known node under another name.
func (c *companions) followMembers(view *topology.View, b *topology.Bulletin, nodeOf []int, at time.Time) {
	sameCluster := b.SystemID != 0 && b.SystemID == view.SystemID
	current := len(b.Nodes) > 0 && b.Epoch >= view.Told.Epoch
	if !c.cfg.Members || !view.Settled || !sameCluster || !current {
		return
	}
	c.members.follow(view, b, nodeOf, at)
	added := c.set.onlyReportedNodes()
	for name, n := range added {
		if c.memberLeft(view, b, n) {
			delete(added, name)
		}
	}
	missing := unmatched(view, nodeOf, added)
	for i, j := range nodeOf {
		r := &b.Nodes[i]
		m := c.members[r.Name]
		switch {
		case j >= 0, m.node != "": // it is a node already
		case r.Role == "witness", r.State != "up", r.StartedAt.IsZero(), r.ApplyDelay != "": // it serves no reads
		case missing && at.Sub(m.since) < 2*c.set.cfg.ProbeTimeout:
			c.set.prober.Kick("") // the new node may be a known one that was not reachable so far
		case len(added) >= maxReported:
			c.warnAboutUnused(r, fmt.Sprintf("companions report more than %d nodes", maxReported))
		default:
			c.admit(r)
		}
	}
}

func (ms members) follow(view *topology.View, b *topology.Bulletin, nodeOf []int, at time.Time) {
	for _, m := range ms {
		m.listed = false
	}
	for i, j := range nodeOf {
		r := &b.Nodes[i]
		m := ms[r.Name]
		if m == nil || m.addr != r.Addr {
			m = &member{addr: r.Addr, since: at}
			ms[r.Name] = m
		}
		m.listed = true
		if j >= 0 && m.node != view.Nodes[j].Name {
			ms.found(m, view.Nodes[j].Name)
		}
	}
	maps.DeleteFunc(ms, func(_ string, m *member) bool { return !m.listed })
}

// found notes that m is the given node of the view. No other member can be that node.
func (ms members) found(m *member, node string) {
	for _, other := range ms {
		if other != m && other.node == node {
			other.node = ""
		}
	}
	m.node = node
}

// unmatched reports whether the DSN or AddReplica names a node that companions do not seem to
// report. They may report this node under another name. The parameter added contains the nodes that
// only companions have named.
func unmatched(view *topology.View, nodeOf []int, added map[string]*Node) bool {
	for j := range view.Nodes {
		if added[view.Nodes[j].Name] == nil && !slices.Contains(nodeOf, j) {
			return true
		}
	}
	return false
}

// admit adds a node that companions report. The driver connects to this node with the user,
// the password and the sslmode of the DSN.
func (c *companions) admit(r *topology.Reported) {
	a, err := c.set.cfg.Parse(r.Addr, true)
	if err == nil {
		a.Zone = r.Zone
		err = c.set.add(a, true)
	}
	switch {
	case err == nil:
		c.set.cfg.Log.Info("node added: companions report it", "node", r.Addr, "member", r.Name, "role", r.Role)
	case !c.set.closed.Load():
		c.warnAboutUnused(r, strings.TrimPrefix(err.Error(), "helios: "))
	}
}

// memberLeft removes n from the cluster if companions no longer report it, or if it is the same
// server as another node. It returns true if it has removed n. Running statements may end normally.
func (c *companions) memberLeft(view *topology.View, b *topology.Bulletin, n *Node) bool {
	why, routes := c.whyLeft(view, b, n), c.set.routes.Load()
	if why == "" || routes.Primary == n || routes.ReadablePrimary == n {
		return false
	}
	if err := c.set.takeOut(n); err != nil {
		return false
	}
	c.set.cfg.Log.Info("node removed", "node", n.name, "reason", why)
	c.set.running.Go(func() {
		n.drain(c.set.ended) //nolint:errcheck // it fails only if the cluster is closed
		n.close()
	})
	return true
}

// whyLeft returns why n must be removed, or "" if n stays.
func (c *companions) whyLeft(view *topology.View, b *topology.Bulletin, n *Node) string {
	own := view.Index(n.name)
	if own < 0 {
		return ""
	}
	for i := range b.Nodes {
		r := &b.Nodes[i]
		if r.Addr != n.name {
			continue
		}
		if r.ApplyDelay != "" {
			return "its replay is delayed"
		}
		for j := range own {
			if view.Nodes[own].SameServer(&view.Nodes[j]) {
				c.members.found(c.members[r.Name], view.Nodes[j].Name)
				return "is the same server as " + view.Nodes[j].Name
			}
		}
		return ""
	}
	return "companions no longer report it"
}
