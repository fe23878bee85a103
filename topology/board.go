package topology

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/wal"
)

// A Board holds the newest view of a cluster. Sources of evidence add their observations, and
// readers get the newest view without waiting. It is safe for concurrent use.
//
// Every accepted observation is published as a new view, so that positions and lag are current. A
// change is significant if it concerns a node's role, state, timeline or membership, the primary,
// or the settings. Only significant changes close the channel of [Board.Changed] and are passed
// to the functions given to [Board.OnChange]. So waiting goroutines do not wake up with every
// probe.
//
// Until the view is Settled, it describes only the nodes that have answered. A wrong host that
// answers first is believed until more nodes have reported another system identifier.
type Board struct {
	edition atomic.Pointer[edition]
	primary positions

	mu         sync.Mutex // guards the fields below, and writes of edition
	pending    []change   // significant changes that were not delivered yet, oldest first
	delivering bool       // a goroutine is delivering them
	bulletin   *Bulletin  // the newest; nil while no companion is heard
	bulletinAt time.Time  // when bulletin arrived

	onChange []func(before, after *View) // not changed once the board is in use
}

// An edition is a view together with the channels that its readers wait on.
type edition struct {
	view     *View
	changed  chan struct{} // closed by the next significant change
	replaced chan struct{} // closed by the next change of View.Primary
}

// A change is a step between two views with a significant difference.
type change struct{ before, after *View }

// NewBoard returns a board for the given nodes. Of each node only Name, Zone and Weight count; a
// Weight of 0 becomes 1. If several nodes have the same name, the first one counts.
func NewBoard(nodes ...Node) *Board {
	v := &View{Version: 1, Primary: -1, LastPrimary: -1}
	for _, n := range nodes {
		if v.Index(n.Name) < 0 {
			v.Nodes = append(v.Nodes, fresh(n))
		}
	}
	b := &Board{}
	b.edition.Store(&edition{view: v, changed: make(chan struct{}), replaced: make(chan struct{})})
	return b
}

// fresh returns a node with only the declared fields.
func fresh(n Node) Node {
	return Node{Name: n.Name, Zone: n.Zone, Weight: max(n.Weight, 1), Lag: -1}
}

// Peek returns the newest view. It is called for every statement, and neither locks nor
// allocates.
func (b *Board) Peek() *View { return b.edition.Load().view }

// Changed returns a channel that is closed by the next significant change. Call it before Peek,
// or use Watch: otherwise a change between the two calls is missed.
func (b *Board) Changed() <-chan struct{} { return b.edition.Load().changed }

// Watch returns the newest view, and a channel that is closed by the next significant change.
func (b *Board) Watch() (*View, <-chan struct{}) {
	e := b.edition.Load()
	return e.view, e.changed
}

// WatchPrimary is like Watch, but the channel is closed only when View.Primary changes. This wakes up
// a waiting goroutine once for a promotion, and not once for each node that follows the new primary.
func (b *Board) WatchPrimary() (*View, <-chan struct{}) {
	e := b.edition.Load()
	return e.view, e.replaced
}

// OnChange registers f, which is called for every significant change, one call at a time, in the
// order of versions. Between the views before and after, there may be versions without a
// significant change.
//
// f is called by the goroutine that added the evidence, without a lock. It may use the board, but
// should return soon. Register every f before the board is used.
func (b *Board) OnChange(f func(before, after *View)) { b.onChange = append(b.onChange, f) }

// Observe merges o and returns the newest view. An observation changes nothing if its node is not
// on the board, or if it is older than what is known of the node.
func (b *Board) Observe(o Observation) *View {
	return b.publish(func(prev *View) *View {
		next := reduce(prev, &o)
		if next.SystemID != prev.SystemID {
			b.primary.forget() // the old positions belong to another cluster
		}
		if next != prev && o.Err == nil {
			b.measure(next, &o)
		}
		return b.reapplyBulletinLocked(prev, next)
	})
}

// Announce merges a companion's bulletin and returns the newest view. The parameter at is when the
// bulletin arrived. A bulletin about another cluster or an earlier epoch changes nothing. What it
// reports about a server counts only after a probe has seen the server.
//
// The cluster keeps the highest timeline that was seen, even if all nodes on it are gone. There
// is one exception: a bulletin that is known to be later may report that the cluster continues on
// an older timeline, because a promotion did not complete.
//
// The board keeps bulletin: do not change it afterwards.
func (b *Board) Announce(bulletin *Bulletin, at time.Time) *View {
	return b.publish(func(prev *View) *View {
		next := announce(prev, bulletin, at)
		if next != prev {
			b.bulletin, b.bulletinAt = bulletin, at
		}
		if next.Timeline < prev.Timeline || next.SystemID != prev.SystemID {
			b.primary.forget() // positions on a timeline that the cluster has given up
		}
		return next
	})
}

// Unheard notes that no companion is heard any more, and returns the newest view. Writes that
// companions had on hold may continue, and only the results of probes count.
func (b *Board) Unheard() *View {
	return b.publish(func(prev *View) *View {
		b.bulletin = nil
		return withoutCompanions(prev)
	})
}

// reapplyBulletinLocked applies the newest bulletin again if an observation has changed something
// that the bulletin depends on, such as a node's role. The view next is not published yet.
func (b *Board) reapplyBulletinLocked(prev, next *View) *View {
	if b.bulletin == nil || next == prev || equivalent(prev, next) {
		return next
	}
	again := announce(next, b.bulletin, b.bulletinAt)
	again.Version = next.Version
	return again
}

// measure adds the primary's position to the history, or computes a replica's lag from the
// history. v is not published yet.
func (b *Board) measure(v *View, o *Observation) {
	i := v.Index(o.Node)
	n := &v.Nodes[i]
	switch {
	case n.untold && n.Role == RoleReplica:
		n.Lag, n.Behind = -1, 0
	case n.untold:
	case i == v.Primary:
		b.primary.add(o.At.Add(-o.RTT), n.CurrentLSN)
		for j := range v.Nodes { // replicas that were observed before the primary's first position have no lag yet
			r := &v.Nodes[j]
			if r.Role == RoleReplica && r.State == StateUp && r.Lag < 0 && !r.untold {
				r.Lag, r.Behind = b.primary.distance(r.ReplayLSN, o.At)
			}
		}
	case n.Role == RoleReplica && n.State == StateUp:
		n.Lag, n.Behind = b.primary.distance(n.ReplayLSN, o.At)
	}
	if v.Primary >= 0 && !v.Nodes[v.Primary].untold { // the answer of a replica can show that the flush position has covered all commits
		p := &v.Nodes[v.Primary]
		b.primary.addCommits(p.SeenAt.Add(-p.RTT), v.EndOfCommits())
	}
}

// Doubt merges evidence from a statement that failed with err. If a primary refused a write
// because it is read-only (SQLSTATE 25006), its role is unknown from then on. If the connection
// to a node broke, the node is down. Both hold until the node answers a probe that was sent
// later. Doubt returns the newest view.
func (b *Board) Doubt(node string, err error) *View {
	now := time.Now()
	return b.publish(func(prev *View) *View { return doubt(prev, node, err, now) })
}

// ExpectTimeline notes that a manager of the cluster with the given system identifier reports the timeline t. Until the
// next call, a primary of a lower timeline is refused.
func (b *Board) ExpectTimeline(systemID uint64, t wal.Timeline) {
	b.publish(func(prev *View) *View {
		from := *prev
		from.expected = expectation{systemID, t}
		if from.expected == prev.expected {
			return prev
		}
		return nextView(&from, slices.Clone(prev.Nodes))
	})
}

// Add adds a node while the board is in use. Only the Name, Zone and Weight of n count.
func (b *Board) Add(n Node) error {
	if n.Name == "" {
		return errors.New("topology: a node needs a name")
	}
	var err error
	b.publish(func(prev *View) *View {
		if prev.Index(n.Name) >= 0 {
			err = fmt.Errorf("topology: node %s is declared already", n.Name)
			return prev
		}
		return nextView(prev, append(slices.Clone(prev.Nodes), fresh(n)))
	})
	return err
}

// Remove removes a node from the board, even if the node claims to be a primary.
func (b *Board) Remove(name string) error {
	var err error
	b.publish(func(prev *View) *View {
		i := prev.Index(name)
		if i < 0 {
			err = fmt.Errorf("topology: there is no node %s", name)
			return prev
		}
		return nextView(prev, slices.Delete(slices.Clone(prev.Nodes), i, i+1))
	})
	return err
}

// SamplePrimary notes that the primary reached position lsn. The parameter at is when the statement
// that returned lsn was sent. It can be called for every write: it keeps one sample every few
// milliseconds and drops the others.
func (b *Board) SamplePrimary(at time.Time, lsn wal.LSN) { b.primary.sample(at, lsn, lsn) }

// SamplePositions is like SamplePrimary, with the primary's insert position too. That covers the commits of
// sessions with synchronous_commit = off.
func (b *Board) SamplePositions(at time.Time, lsn, inserted wal.LSN) {
	b.primary.sample(at, lsn, inserted)
}

// PrimaryAt returns a position that covers every write acknowledged before t. A replica that has
// replayed this position returns data at least as fresh as t. PrimaryAt returns false if the
// primary has not been observed since t.
func (b *Board) PrimaryAt(t time.Time) (wal.LSN, bool) { return b.primary.at(t) }

// publish replaces the newest view by the result of the function next, unless that is the same
// view. It delivers a significant change, and returns the newest view.
func (b *Board) publish(next func(*View) *View) *View {
	b.mu.Lock()
	e := b.edition.Load()
	v := next(e.view)
	if v == e.view {
		b.mu.Unlock()
		return v
	}
	newest := &edition{view: v, changed: e.changed, replaced: e.replaced}
	if equivalent(e.view, v) {
		b.edition.Store(newest)
		b.mu.Unlock()
		return v
	}
	newest.changed = make(chan struct{})
	if v.Primary != e.view.Primary {
		newest.replaced = make(chan struct{})
	}
	b.edition.Store(newest)
	close(e.changed)
	if newest.replaced != e.replaced {
		close(e.replaced)
	}
	b.pending = append(b.pending, change{e.view, v})
	b.deliverAndUnlock()
	return v
}

// deliverAndUnlock delivers the pending changes. If a call is already delivering changes, in
// another goroutine or in a caller of this function, that call delivers the new ones too. So the
// registered functions are called one at a time and in order.
func (b *Board) deliverAndUnlock() {
	defer b.mu.Unlock()
	if b.delivering {
		return
	}
	b.delivering = true
	defer func() { b.delivering = false }()
	for len(b.pending) > 0 {
		c := b.pending[0]
		b.pending = b.pending[1:]
		b.tell(c)
	}
}

// tell calls the registered functions. The caller holds the lock, which is released during the
// calls.
func (b *Board) tell(c change) {
	b.mu.Unlock()
	defer b.mu.Lock()
	for _, f := range b.onChange {
		f(c.before, c.after)
	}
}

// equivalent reports whether two views have no significant difference: they differ only in
// positions, times and the text of a failure.
func equivalent(a, b *View) bool {
	sameCluster := a.SystemID == b.SystemID && a.Settings == b.Settings && a.Settled == b.Settled
	samePrimary := a.Primary == b.Primary && a.LastPrimary == b.LastPrimary && a.Split == b.Split && a.Told == b.Told
	sameTimelines := a.Timeline == b.Timeline && slices.Equal(a.History, b.History) && slices.Equal(a.Abandoned, b.Abandoned)
	return sameCluster && samePrimary && sameTimelines && equalNodes(a.Nodes, b.Nodes, sameNode)
}

// equalNodes is like slices.EqualFunc, but does not copy the nodes, which are large.
func equalNodes(a, b []Node, same func(a, b *Node) bool) bool {
	if len(a) != len(b) {
		return false
	}
	for i := range a {
		if !same(&a[i], &b[i]) {
			return false
		}
	}
	return true
}

// sameNode is like equivalent, for one node. The reason of a node that stays down does not count,
// because its text may differ from probe to probe.
func sameNode(a, b *Node) bool {
	sameAddress := a.Name == b.Name && a.Zone == b.Zone && a.Weight == b.Weight
	sameServer := a.SystemID == b.SystemID && a.Version == b.Version && a.StartedAt.Equal(b.StartedAt)
	sameRole := a.Role == b.Role && a.Timeline == b.Timeline && a.ReadOnly == b.ReadOnly
	sameState := a.State == b.State && a.Queued == b.Queued && (a.Reason == b.Reason || a.State == StateDown)
	return sameAddress && sameServer && sameRole && sameState
}
