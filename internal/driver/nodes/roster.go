package nodes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// A directory is a manager of the cluster that lists its servers.
type directory struct {
	name  string
	every int  // time between two queries while there is a primary, in multiples of probe_interval
	early bool // whether it can answer before a node does

	// list asks once, within a time limit of its own. errors.ErrUnsupported means that there is no such directory.
	list  func(context.Context) (front.Listing, error)
	close func() // ends the connections of list; may be nil
}

// patroniEvery is directory.every for Patroni, which reads its configuration store for each request (do_GET_cluster in patroni/api.py).
const patroniEvery = 5

// A roster adds the members of a directory to a set, and removes them when they are no longer listed. Roles
// come only from probes. While the directory does not answer, the last listing stays in force.
type roster struct {
	set *Set
	directory
	status  atomic.Pointer[RosterStatus]    // nil if there is no such directory after all
	noReads atomic.Pointer[map[string]bool] // names of the replicas that get no reads; never nil

	// Only the goroutine of run uses these fields.
	listing front.Listing
	heardAt time.Time
	failure error           // of the last query
	twins   map[string]twin // by the address of the member
	warned  bool            // whether the present problem was logged
}

// A twin is a node that is the same server as a member, under another name.
type twin struct {
	node    string
	started time.Time // of the server; after a restart, the name may lead to another one
}

// twinIn returns the first of nodes that is up and the same server as v, under another name; nil if there is none.
func twinIn(nodes []topology.Node, v *topology.Node) *topology.Node {
	for i := range nodes {
		o := &nodes[i]
		sameServer := o.Role == v.Role && o.SystemID == v.SystemID && !o.StartedAt.IsZero() && o.StartedAt.Equal(v.StartedAt)
		if sameServer && o.Name != v.Name && o.State == topology.StateUp {
			return o
		}
	}
	return nil
}

// A RosterStatus describes the last answer of a directory. It has only Source until the first answer is in force.
type RosterStatus struct {
	Source  string
	Members int
	HeardAt time.Time
	Err     error
}

func newRoster(s *Set, d directory) *roster {
	r := &roster{set: s, directory: d, twins: map[string]twin{}}
	r.status.Store(&RosterStatus{Source: d.name})
	r.noReads.Store(&map[string]bool{})
	return r
}

// run follows the directory until ctx ends. It calls ready when the first probes should begin.
func (r *roster) run(ctx context.Context, ready func()) {
	if r.close != nil {
		defer r.close()
	}
	if !r.early {
		ready()
	}
	for asked := (time.Time{}); ctx.Err() == nil && r.status.Load() != nil; {
		pause := r.set.probeInterval()
		if r.set.Routes().Primary != nil || r.set.cfg.ReplicasOnly {
			pause *= time.Duration(r.every)
		}
		if time.Since(asked) >= pause && (r.early || r.set.View().Settled) {
			if asked = time.Now(); !r.ask(ctx) {
				return
			}
		}
		routes := r.set.Routes()
		r.follow(r.set.Latest())
		ready()
		if left := pause - time.Since(asked); left > 0 || r.early || routes.View.Settled {
			pause = left
		}
		select {
		case <-time.After(pause):
		case <-routes.Replaced:
		case <-ctx.Done():
		}
	}
}

// ask gets a new listing, and reports whether the roster goes on.
func (r *roster) ask(ctx context.Context) bool {
	listing, err := r.list(ctx)
	switch {
	case ctx.Err() != nil:
		return false
	case errors.Is(err, errors.ErrUnsupported):
		r.status.Store(nil)
		return false
	case err == nil:
		r.listing, r.heardAt = listing, time.Now()
	}
	r.failure = err
	return true
}

// follow makes the set agree with the listing. It waits for the first probes, which tell the system
// identifier: the members of another cluster could outvote the hosts of the DSN.
func (r *roster) follow(view *topology.View) {
	defer r.limitTimeline()
	if !view.Settled {
		r.exclude(view)
		return
	}
	changed, problem := false, r.failure
	switch id := r.listing.SystemID; {
	case id != 0 && view.SystemID != 0 && id != view.SystemID:
		r.listing = front.Listing{}
		r.failure = fmt.Errorf("it manages another cluster, with the system identifier %d and not %d: correct its address", id, view.SystemID)
		problem = r.failure
	case len(r.listing.Members) > 0:
		removed := r.removeUnlisted(view)
		added, unused := r.addListed(r.set.Latest())
		changed, problem = removed || added, cmp.Or(problem, unused)
	}
	r.exclude(r.set.Latest())
	r.noteLags(r.set.Latest())
	if !changed {
		r.report(problem)
	}
}

// limitTimeline makes the board refuse a primary whose successor only the directory knows.
func (r *roster) limitTimeline() {
	var highest wal.Timeline
	for _, m := range r.listing.Members {
		highest = max(highest, m.Timeline)
	}
	r.set.board.ExpectTimeline(r.listing.SystemID, highest)
}

// report publishes the status, and logs the beginning of a problem.
func (r *roster) report(problem error) {
	r.status.Store(&RosterStatus{Source: r.name, Members: len(r.listing.Members), HeardAt: r.heardAt, Err: problem})
	if problem != nil && !r.warned {
		r.set.cfg.Log.Warn("list of members not followed: the driver keeps its nodes", "listed_by", r.name, "error", problem)
	}
	r.warned = problem != nil
}

// nodeOf returns the name of the node that stands for a member, or would if it were added.
func (r *roster) nodeOf(view *topology.View, addr string) string {
	if t, ok := r.twins[addr]; ok && view.Index(addr) < 0 {
		if v := In(view, t.node); v != nil && v.State != topology.StateDown && (v.State == topology.StateUnknown || v.StartedAt.Equal(t.started)) {
			return t.node
		}
	}
	return addr
}

func (r *roster) lists(addr string) bool {
	return slices.ContainsFunc(r.listing.Members, func(m front.Member) bool { return m.Addr == addr })
}

// removeUnlisted removes the nodes that the roster has added, if they are no longer listed or have a twin. It
// reports whether it has removed one.
func (r *roster) removeUnlisted(view *topology.View) (changed bool) {
	s := r.set
	maps.DeleteFunc(r.twins, func(addr string, _ twin) bool { return !r.lists(addr) })
	for name, n := range s.onlyReportedNodes() {
		own, routes, why := view.Index(name), s.Routes(), r.name+" no longer lists it"
		if own < 0 || routes.Primary == n || routes.ReadablePrimary == n {
			continue
		}
		if v := &view.Nodes[own]; r.lists(name) {
			other := twinIn(view.Nodes[:own], v)
			if other == nil || v.State != topology.StateRefused {
				continue
			}
			r.twins[name], why = twin{other.Name, other.StartedAt}, "is the same server as "+other.Name
		}
		s.cfg.Log.Info("node removed", "node", name, "reason", why)
		for _, behind := range n.entrance.nodes() {
			if behind != routes.Primary {
				s.dismiss(behind)
			}
		}
		changed = true
	}
	return changed
}

// addListed adds the members that have no node. It reports whether it has added one, and why others are not used.
func (r *roster) addListed(view *topology.View) (changed bool, unused error) {
	s := r.set
	for _, m := range r.listing.Members {
		if name := r.nodeOf(view, m.Addr); s.node(name) != nil || s.Routes().Node(name) != nil {
			continue
		}
		a, err := s.cfg.Parse(m.Addr, true)
		if err == nil {
			err = s.add(a, true)
		}
		if err != nil {
			unused = fmt.Errorf("member %.100q is not used: %.200s", m.Addr, strings.TrimPrefix(err.Error(), "helios: "))
			continue
		}
		s.cfg.Log.Info("node added: the cluster lists it", "node", m.Addr, "listed_by", r.name)
		changed = true
	}
	return changed, unused
}

// exclude makes the routes leave out the members that get no reads.
func (r *roster) exclude(view *topology.View) {
	names := map[string]bool{}
	for _, m := range r.listing.Members {
		if !m.NoReads {
			continue
		}
		names[m.Addr], names[r.nodeOf(view, m.Addr)] = true, true
	}
	if s := r.set; !maps.Equal(names, *r.noReads.Swap(&names)) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.rebuildLocked(s.View())
	}
}
