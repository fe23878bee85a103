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

// deputyLimit is the time limit for the answer of a deputy. Statements may wait, and the primary can answer too.
const deputyLimit = 100 * time.Millisecond

// deputyPauses are the times without a deputy after failures in a row.
var deputyPauses = wait.Backoff{First: 5 * time.Second, Longest: 5 * time.Minute}

// A deputy is a replica that compares known objects with its catalog, so that the primary need not. Its answer counts only
// if it has replayed a position of the primary, and finds no change. Only the follower uses it.
type deputy struct {
	nodes     *nodes.Set
	link      link
	dialed    chan link // gets the result of the running dial; nil if there is none
	failures  int       // in a row
	notBefore time.Time // of the next dial
}

// ready returns the node of the deputy. If there is none, it returns nil, and connects to one in the background.
func (w *deputy) ready() *nodes.Node {
	r := w.nodes.Routes()
	if w.follow(r); w.link.conn != nil {
		return w.link.node
	}
	if w.dialed == nil && len(r.Current) > 0 && !time.Now().Before(w.notBefore) {
		n, dialed := r.Current[rand.N(len(r.Current))], make(chan link, 1) //nolint:gosec // it only spreads the processes
		if w.nodes.Go(func() { dialed <- w.dial(n) }) {
			w.dialed = dialed
		}
	}
	return nil
}

// dial returns a link to n on which the query is planned. It has no connection after an error.
func (w *deputy) dial(n *nodes.Node) link {
	ctx, cancel := context.WithTimeoutCause(w.nodes.Context(), n.DialLimit()+roundLimit, errTimeout)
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
func (w *deputy) confirms(ctx context.Context, at wal.Position, keys []key, known map[key]*object) bool {
	ctx, cancel := context.WithTimeoutCause(ctx, deputyLimit, errTimeout)
	defer cancel()
	l := &w.link
	found, err := l.query(ctx, keys, known)
	if err != nil {
		w.fail()
		return false
	}
	w.failures = 0
	call, r := l.conn.Result(), w.nodes.Routes()
	onTimeline := r.View.Timeline == at.Timeline && slices.Contains(r.Current, l.node)
	proves := call.HasPosition && call.Recovering && (call.CheckApart || !l.conn.OneSnapshot()) && l.node.Vouches(l.conn, call)
	return onTimeline && proves && call.Position >= at.LSN && !slices.ContainsFunc(found, func(o *object) bool { return o != nil })
}

func (w *deputy) fail() {
	w.link.close()
	w.notBefore = time.Now().Add(deputyPauses.After(w.failures))
	w.failures++
}

// follow takes the result of a dial, and gives up a replica that gets no reads any more.
func (w *deputy) follow(r *nodes.Routes) {
	select {
	case w.link = <-w.dialed:
		w.dialed = nil
		if w.link.conn == nil {
			w.fail()
		}
	default:
	}
	if !slices.Contains(r.Current, w.link.node) || !w.link.isOpen(w.link.node) {
		w.link.close()
	}
}

// close closes the connection. It waits for a running dial only if the nodes are closed, which ends the dial.
func (w *deputy) close() {
	w.link.close()
	if w.dialed != nil && (len(w.dialed) > 0 || w.nodes.Context().Err() != nil) {
		w.link, w.dialed = <-w.dialed, nil
		w.link.close()
	}
}
