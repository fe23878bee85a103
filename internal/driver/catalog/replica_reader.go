package catalog

import (
	"context"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/heliosdb/helios/internal/driver/fresh"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

const (
	// replicaLimit is the time after which a replica gets no further query of a round. Statements may wait, and the primary can answer too.
	replicaLimit = 100 * time.Millisecond
	// queryLimit is the time limit for one query, which has at most keysPerQuery keys.
	queryLimit   = optionalCheckTimeout
	keysPerQuery = 100
)

// replicaPauses are the times for which a replica is avoided after failures in a row.
var replicaPauses = wait.Backoff{First: 5 * time.Second, Longest: 5 * time.Minute}

// A replicaReader reads the catalog of a replica, so that the primary need not. Its answer counts only if it has replayed a
// position of the primary. Only the follower uses it.
type replicaReader struct {
	nodes      *nodes.Set
	link       link
	dialed     chan link // gets the result of the running dial; nil if there is none
	lacksSince time.Time // when readyWith has first found the replica behind; zero after a success
	troubles   map[*nodes.Node]trouble
}

// A trouble is the reason to avoid a replica.
type trouble struct {
	failures  int       // in a row
	notBefore time.Time // of the next dial
}

// ready returns the replica. If there is none, it returns nil, and connects to one in the background.
func (d *replicaReader) ready() *nodes.Node {
	r := d.nodes.Routes()
	if d.follow(r); d.link.conn != nil {
		return d.link.node
	}
	if d.dialed != nil {
		return nil
	}
	if n, dialed := d.choose(r), make(chan link, 1); n != nil && d.nodes.Go(func() { dialed <- d.dial(n) }) {
		d.dialed = dialed
	}
	return nil
}

// stuckAfter is the time after which a replica that lacks the needed positions gives way to another one.
const stuckAfter = 500 * time.Millisecond

// readyWith reports whether there is a replica that has replayed lsn.
func (d *replicaReader) readyWith(lsn wal.LSN) bool {
	now := time.Now()
	switch {
	case d.ready() == nil:
	case d.reaches(d.nodes.Context(), lsn, now):
		d.lacksSince = time.Time{}
		return true
	case d.lacksSince.IsZero():
		d.lacksSince = now
	case now.Sub(d.lacksSince) > stuckAfter:
		if other := d.choose(d.nodes.Routes()); other != nil && other != d.link.node && other.Reached() >= lsn {
			d.fail()
		}
	}
	return false
}

// choose returns a replica that is not avoided, or nil. It prefers those with the least lag.
func (d *replicaReader) choose(r *nodes.Routes) (best *nodes.Node) {
	maps.DeleteFunc(d.troubles, func(n *nodes.Node, _ trouble) bool { return r.Node(n.Name()) != n })
	least := time.Duration(math.MaxInt64)
	for _, i := range rand.Perm(len(r.Current)) { // so that the processes spread
		n := r.Current[i]
		lag := time.Hour
		if v := nodes.In(r.View, n.Name()); v != nil && n.Lag(v) >= 0 {
			lag = n.Lag(v).Truncate(replicaLimit)
		}
		if lag < least && !time.Now().Before(d.troubles[n].notBefore) {
			best, least = n, lag
		}
	}
	return best
}

// dial returns a link to n on which the query is planned. It has no connection after an error.
func (d *replicaReader) dial(n *nodes.Node) link {
	ctx, cancel := context.WithTimeoutCause(d.nodes.Context(), n.DialLimit()+roundLimit, errTimeout)
	defer cancel()
	l := link{node: n}
	var err error
	l.conn, err = n.DialExtra(ctx, ApplicationName)
	if err == nil && l.ask(ctx, "", nil) != nil {
		l.close()
	}
	return l
}

// replayPause is the time between two queries whether the replica has reached a position.
const replayPause = 20 * time.Millisecond

// reaches waits until the replica has replayed lsn. That query costs it a twentieth of a query that comes too early.
func (d *replicaReader) reaches(ctx context.Context, lsn wal.LSN, until time.Time) bool {
	ctx, cancel := context.WithTimeoutCause(ctx, time.Until(until)+queryLimit, errTimeout)
	defer cancel()
	l, need := &d.link, fresh.At(wal.Position{Timeline: d.nodes.View().Timeline, LSN: lsn})
	for !fresh.Verify(need, l.node.Evidence()).Fresh() {
		call := l.node.NewCall(l.conn)
		call.Check, call.CheckApart, call.CommitsNothing = true, true, true
		if nodes.Exchange(ctx, l.conn) != nil {
			d.fail()
			return false
		}
		if reached := fresh.Verify(need, l.node.Proof(l.conn, call)).Fresh(); reached || !time.Now().Before(until) {
			return reached
		}
		if d.nodes.Pause(ctx, min(time.Until(until), replayPause), nil, errTimeout) != nil {
			return false
		}
	}
	return true
}

// confirms reports whether the objects with the given keys were as known when the primary had the position at.
func (d *replicaReader) confirms(ctx context.Context, at wal.Position, keys []key, known map[key]*object) bool {
	begun := time.Now()
	for some := range slices.Chunk(keys, keysPerQuery) {
		if time.Since(begun) > replicaLimit {
			return false
		}
		found, result := d.read(ctx, fresh.At(at), some, known)
		if !result.Fresh() || slices.ContainsFunc(found, func(o *object) bool { return o != nil }) {
			return false
		}
	}
	return true
}

// read is like link.query. If the result is fresh, the objects have all commits up to its ReplayLSN.
func (d *replicaReader) read(ctx context.Context, need fresh.Need, keys []key, known map[key]*object) ([]*object, fresh.Result) {
	l := &d.link
	if l.conn == nil { // it was closed between two steps of a search
		return nil, fresh.Result{}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, queryLimit, errTimeout)
	defer cancel()
	found, err := l.query(ctx, keys, known)
	if err != nil {
		d.fail()
		return nil, fresh.Result{}
	}
	delete(d.troubles, l.node)
	return found, fresh.Verify(need, l.node.Proof(l.conn, l.conn.Result()))
}

func (d *replicaReader) fail() {
	d.link.close()
	failures := d.troubles[d.link.node].failures
	d.troubles[d.link.node] = trouble{failures + 1, time.Now().Add(replicaPauses.After(failures))}
}

// follow takes the result of a dial, and gives up a replica that gets no reads any more.
func (d *replicaReader) follow(r *nodes.Routes) {
	select {
	case d.link = <-d.dialed:
		d.dialed, d.lacksSince = nil, time.Time{}
		if d.link.conn == nil {
			d.fail()
		}
	default:
	}
	if !slices.Contains(r.Current, d.link.node) || !d.link.isOpen(d.link.node) {
		d.link.close()
	}
}

// close closes the connection. It waits for a running dial only if the nodes are closed, which ends the dial.
func (d *replicaReader) close() {
	d.link.close()
	if d.dialed != nil && (len(d.dialed) > 0 || d.nodes.Context().Err() != nil) {
		d.link, d.dialed = <-d.dialed, nil
		d.link.close()
	}
}
