package catalog

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// replicaLimit is the time limit for the answer of a replica. Statements may wait, and the primary can answer too.
const replicaLimit = 100 * time.Millisecond

// replicaPauses are the times without a replica after failures in a row.
var replicaPauses = wait.Backoff{First: 5 * time.Second, Longest: 5 * time.Minute}

// A replicaReader compares known objects with the catalog of a replica, so that the primary need not. Its answer counts only
// if it has replayed a position of the primary, and finds no change. Only the follower uses it.
type replicaReader struct {
	nodes     *nodes.Set
	link      link
	dialed    chan link // gets the result of the running dial; nil if there is none
	failures  int       // in a row
	notBefore time.Time // of the next dial
}

// ready returns the replica. If there is none, it returns nil, and connects to one in the background.
func (d *replicaReader) ready() *nodes.Node {
	r := d.nodes.Routes()
	if d.follow(r); d.link.conn != nil {
		return d.link.node
	}
	if d.dialed == nil && len(r.Current) > 0 && !time.Now().Before(d.notBefore) {
		n, dialed := r.Current[rand.N(len(r.Current))], make(chan link, 1) //nolint:gosec // it only spreads the processes
		if d.nodes.Go(func() { dialed <- d.dial(n) }) {
			d.dialed = dialed
		}
	}
	return nil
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

// confirms reports whether the objects with the given keys were as known when the primary had the position at.
func (d *replicaReader) confirms(ctx context.Context, at wal.Position, keys []key, known map[key]*object) bool {
	ctx, cancel := context.WithTimeoutCause(ctx, replicaLimit, errTimeout)
	defer cancel()
	found, position, ok := d.read(ctx, at.Timeline, keys, known)
	return ok && position >= at.LSN && !slices.ContainsFunc(found, func(o *object) bool { return o != nil })
}

// read is like link.query. The result has all commits up to position, on the given timeline. ok is false if that is not proved.
func (d *replicaReader) read(ctx context.Context, on wal.Timeline, keys []key, known map[key]*object) (found []*object, position wal.LSN, ok bool) {
	l := &d.link
	found, err := l.query(ctx, keys, known)
	if err != nil {
		d.fail()
		return nil, 0, false
	}
	d.failures = 0
	call, r := l.conn.Result(), d.nodes.Routes()
	onTimeline := r.View.Timeline == on && slices.Contains(r.Current, l.node)
	proves := call.HasPosition && call.Recovering && (call.CheckApart || !l.conn.OneSnapshot()) && l.node.Vouches(l.conn, call)
	return found, call.Position, onTimeline && proves
}

func (d *replicaReader) fail() {
	d.link.close()
	d.notBefore = time.Now().Add(replicaPauses.After(d.failures))
	d.failures++
}

// follow takes the result of a dial, and gives up a replica that gets no reads any more.
func (d *replicaReader) follow(r *nodes.Routes) {
	select {
	case d.link = <-d.dialed:
		d.dialed = nil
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
