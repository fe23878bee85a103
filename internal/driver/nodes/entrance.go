package nodes

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/topology"
)

// An entrance is one address of the DSN. It has a node for each server to which the address leads, through
// the records of its name or through a balancer. The first node has the name of the address, and the others
// add #2, #3 and so on. An entrance always has at least one node.
type entrance struct {
	set     *Set
	address Address
	wake    chan struct{} // capacity 1; starts a search now
	started sync.Once     // for watch
	first   sync.Once     // for the search before the first statement

	keepsSessions atomic.Bool // whether a test has found a pooler in session mode

	mu       sync.Mutex     // held during a search
	absent   map[string]int // guarded by mu; for each record of a node, the number of look-ups in a row without it
	silent   map[*Node]int  // guarded by mu; for each node that is down, the number of searches in a row that have found it so
	rotating bool           // guarded by mu; whether the name has only some of its records at a time
}

const (
	// searchEvery is the longest time between two searches, in multiples of probe_interval.
	searchEvery = 20
	// maxServers limits the nodes of one entrance.
	maxServers = 32
	// silentSearches is the number of searches that leave a node alone although it is down. It may only be slow.
	silentSearches = 3
	// drainLimit is the time that the statements of a node get after its record has disappeared.
	drainLimit = time.Minute
)

// nodes returns the nodes of e, sorted by name.
func (e *entrance) nodes() []*Node {
	all := slices.DeleteFunc(e.set.All(), func(n *Node) bool { return n.entrance != e })
	slices.SortFunc(all, func(a, b *Node) int { return strings.Compare(a.name, b.name) })
	return all
}

// named reports whether the host may have other records. Those of localhost mean one machine.
func (e *entrance) named() bool {
	host := e.address.Config.Host
	_, notIP := netip.ParseAddr(host)
	return notIP != nil && host != "localhost" && !strings.HasPrefix(host, "/")
}

// start begins to search in the background. Later calls do nothing.
func (e *entrance) start() { e.started.Do(func() { e.set.Go(e.watch) }) }

// kick starts a search soon.
func (e *entrance) kick() {
	select {
	case e.wake <- struct{}{}:
	default:
	}
}

// watch searches until the entrance is removed. It searches more often after a change, and while there is no primary.
func (e *entrance) watch() {
	s := e.set
	tick := time.NewTicker(s.probeInterval())
	defer tick.Stop()
	for pause, waited := 1, 0; ; {
		select {
		case <-s.open.Done():
			return
		case <-e.wake:
			pause = 1
		case <-tick.C:
			if waited++; waited < pause && !e.troubled() {
				continue
			}
		}
		if len(e.nodes()) == 0 {
			return
		}
		if s.Asleep() {
			continue
		}
		if waited, pause = 0, min(2*pause, searchEvery); e.search(s.cfg.ProbeTimeout) {
			pause = 1
		}
	}
}

// troubled reports whether the primary is missing, or one of several nodes is down.
func (e *entrance) troubled() bool {
	all := e.nodes()
	return (e.set.Routes().Primary == nil && !e.set.cfg.ReplicasOnly) || (len(all) > 1 && slices.ContainsFunc(all, (*Node).isDown))
}

// searchFirst finds the servers that exist at the start. Statements wait for it, because one of them may be the primary.
func (e *entrance) searchFirst() {
	e.first.Do(func() {
		for end := time.Now().Add(e.set.cfg.ProbeTimeout / 2); time.Now().Before(end) && e.search(time.Until(end)); {
		}
	})
}

// search adds and removes nodes, and reports whether something has changed or is about to change.
func (e *entrance) search(limit time.Duration) (changed bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	ctx, cancel := context.WithTimeout(e.set.open, limit)
	defer cancel()
	all := e.nodes()
	if len(all) == 0 {
		return false
	}
	records := e.records(ctx, all)
	for _, f := range e.visit(ctx, all, records) {
		if !slices.ContainsFunc(all, func(n *Node) bool { return n.leadsTo(&f) }) && len(all) < maxServers {
			if n := e.add(&f, all); n != nil {
				all, changed = append(all, n), true
			}
		}
	}
	return e.prune(all, records) || changed
}

// records returns the IP addresses with port that the entrance has at present; nil if they are not known.
func (e *entrance) records(ctx context.Context, all []*Node) []string {
	config := e.address.Config
	if !e.named() {
		if p := all[0].path.Load(); p != nil {
			return []string{p.Addr}
		}
		return nil
	}
	ips, _ := config.LookupFunc(ctx, config.Host)
	ips = slices.Clone(ips[:min(len(ips), maxServers)])
	for i, ip := range ips {
		if _, _, err := net.SplitHostPort(ip); err != nil {
			ips[i] = net.JoinHostPort(ip, strconv.Itoa(int(config.Port)))
		}
	}
	return ips
}

// A find is a server that a search has reached.
type find struct {
	path    front.Path
	started int64
}

// visit connects to each record that may lead to an unknown server. It connects to a balancer several times.
func (e *entrance) visit(ctx context.Context, all []*Node, records []string) (finds []find) {
	var mu sync.Mutex
	var running sync.WaitGroup
	for _, record := range records {
		visits, plain := e.visitsFor(all, record, len(records))
		for range visits {
			running.Go(func() {
				if f, err := all[0].visit(ctx, record, plain); err == nil {
					mu.Lock()
					defer mu.Unlock()
					finds = append(finds, f)
				}
			})
		}
	}
	running.Wait()
	return finds
}

// visitsFor returns the number of connections that a search makes to a record, and whether the record is known to
// be used without TLS.
func (e *entrance) visitsFor(all []*Node, record string, records int) (visits int, plain bool) {
	known := false
	for _, n := range all {
		switch p := n.path.Load(); {
		case p == nil:
		case p.Addr != record:
			known = true
		case p.Started == 0:
			return 0, false // its probes tell all
		default:
			return 2*len(all) + 1, !p.TLS
		}
	}
	if known || records > 1 {
		return 1, false
	}
	return 0, false
}

// add makes a node for a server that a search has found. It returns nil if the set accepts no further node.
func (e *entrance) add(f *find, all []*Node) *Node {
	a := e.address
	for i := 2; slices.ContainsFunc(all, func(n *Node) bool { return n.name == a.Name }); i++ {
		a.Name = e.address.Name + "#" + strconv.Itoa(i)
	}
	n, err := e.set.addBehind(e, a, f)
	if err != nil {
		return nil
	}
	e.set.cfg.Log.Info("server found behind an address", "node", a.Name, "via", f.path.Addr)
	return n
}

// prune removes nodes that are down, have lost their record or their way, or are another node's server. It reports whether
// there are such nodes. A search finds a server again when it returns.
func (e *entrance) prune(all []*Node, records []string) (changed bool) {
	e.countAbsent(all, records)
	var kept []*Node
	gone, silent := map[*Node]error{}, e.silent
	e.silent = map[*Node]int{}
	for _, n := range all {
		p, started := n.path.Load(), n.started.Load()
		switch {
		case n.isSilent() && silent[n] < silentSearches:
			e.silent[n] = silent[n] + 1
		case n.isSilent():
			gone[n] = errors.New("it does not answer")
		case p == nil:
		case n.astray.Load() && n.isSpare():
			gone[n] = errors.New("the address no longer leads to it")
		case e.absent[p.Addr] > 1 && !e.rotating:
			gone[n] = errors.New("the name no longer has its record")
		case started != 0 && !p.Shares() && slices.ContainsFunc(kept, func(k *Node) bool { return k.started.Load() == started }):
			gone[n] = errors.New("another node is the same server")
		default:
			kept, changed = append(kept, n), changed || (e.absent[p.Addr] > 0 && !e.rotating)
		}
	}
	if len(kept) == 0 {
		return false
	}
	for n, why := range gone {
		e.set.cfg.Log.Info("server has left an address", "node", n.name, "reason", why)
		e.set.dismiss(n)
	}
	return changed || len(gone) > 0
}

// isSpare reports whether a node that gets no new connection should leave: it is a replica without connections, or
// it keeps another node refused, which is the same server or belongs to the cluster to which the address has moved.
func (n *Node) isSpare() bool {
	view := n.set.View()
	v := In(view, n.name)
	return v != nil && ((v.Role == topology.RoleReplica && n.Conns().Open == 0) || slices.ContainsFunc(view.Nodes, func(o topology.Node) bool {
		return o.State == topology.StateRefused && (o.SameServer(v) || o.SystemID != v.SystemID)
	}))
}

// countAbsent updates absent after a look-up. If a record returns, the name rotates, as a reader endpoint of Aurora does.
// But a name that leads to a refused server, such as one of another cluster, has moved. Caches give its old record for a while.
func (e *entrance) countAbsent(all []*Node, records []string) {
	if len(records) == 0 || !e.named() {
		return
	}
	before := e.absent
	e.absent = map[string]int{}
	for _, n := range all {
		switch p := n.path.Load(); {
		case p == nil:
		case !slices.Contains(records, p.Addr):
			e.absent[p.Addr] = before[p.Addr] + 1
		case before[p.Addr] > 0 && len(records) == 1:
			e.rotating = true
		}
	}
	view := e.set.View()
	e.rotating = e.rotating && !slices.ContainsFunc(all, func(n *Node) bool {
		v := In(view, n.name)
		return v != nil && v.State == topology.StateRefused
	})
}
