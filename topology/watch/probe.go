package watch

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/topology"
)

// Defaults for zero fields of a [Prober].
const (
	DefaultInterval = time.Second
	DefaultTimeout  = time.Second
	DefaultCrisis   = 25 * time.Millisecond
)

// ApplicationName is the application_name of the prober's connections.
const ApplicationName = "helios probe"

// If there is no primary for longCrisis, the time between two probes grows to slowCrisis. Frequent
// probes could take the connections that the operator needs to repair the cluster.
const (
	longCrisis = 5 * time.Second
	slowCrisis = 250 * time.Millisecond
)

// SQLSTATE of a node that is up but accepts no further connection.
const tooManyConnections = "53300"

// A Prober sends probes to every node of a board. Set its fields before Run and do not change
// them after. Kick is safe for concurrent use. Run may be called again after it has returned.
type Prober struct {
	Board    *topology.Board
	Interval time.Duration // time between two probes of a node while there is a primary, ±10 %
	Timeout  time.Duration // time limit for one probe, including the time to connect
	Crisis   time.Duration // time between two probes of a node while there is no primary

	// Connect makes a connection to the named node, and to no other. It uses ApplicationName and
	// stops when ctx ends. The prober closes the connection.
	Connect func(ctx context.Context, node string) (*pgconn.PgConn, error)

	// Prepare, if not nil, is called instead of Connect, and returns a function that connects like Connect.
	// It does the work that does not depend on the node, such as fetching a token. Its time does not
	// count against Timeout, so it needs a limit of its own.
	Prepare func(ctx context.Context, node string) (connect func(context.Context) (*pgconn.PgConn, error), err error)

	// Answered, if not nil, is called with each answer before it is added to the board. An error makes the
	// probe fail, and closes its connection.
	Answered func(conn *pgconn.PgConn, o *topology.Observation) error

	// Queues, if not nil, is called when a probe takes long. It reports whether the probe may wait in the queue of a
	// pooler, see [topology.Node.Queued]. Unless the probe has just used or completed a login, it must find out before ctx ends
	// whether the pooler is alive.
	Queues func(ctx context.Context, node string, loggedIn bool) bool

	// Heard, if not nil, is called with the result of every probe, after it was added to the
	// board. There is no call if the node accepts no further connection. Calls for different
	// nodes may overlap.
	Heard func(o *topology.Observation)

	// Peers, if not nil, is called after each answer. All probers of the process for which it returns the same text take
	// each other's answers for the node. "" means that the answers are not for others.
	Peers func(node string) string

	// Mark allows a temporary view on the primary, with which replicas prove their timeline to an
	// ordinary user. See the package's documentation.
	Mark bool

	Log *slog.Logger // nil: nothing is logged

	beacons beacons
	proof   atomic.Uint32 // the worst front.Proof of all nodes, because their positions must be comparable

	mu    sync.Mutex
	kicks map[string]chan struct{} // guarded by mu; one channel for each watched node
}

// Run probes the nodes on the board until ctx ends, and returns the cause of that end. It follows
// changes of the board's nodes. All its goroutines have ended when it returns.
func (p *Prober) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	stops := map[string]context.CancelFunc{}
	defer func() {
		for _, stop := range stops {
			stop()
		}
	}()
	for {
		v, changed := p.Board.Watch()
		for i := range v.Nodes {
			if name := v.Nodes[i].Name; stops[name] == nil {
				stops[name] = p.start(ctx, name, &running)
			}
		}
		if len(stops) > len(v.Nodes) { // a node was removed
			for name, stop := range stops {
				if v.Index(name) < 0 {
					stop()
					delete(stops, name)
				}
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// start begins to probe a node, until ctx ends or the returned function is called.
func (p *Prober) start(ctx context.Context, node string, running *sync.WaitGroup) context.CancelFunc {
	ctx, stop := context.WithCancel(ctx)
	w := &watcher{Prober: p, node: node, kick: make(chan struct{}, 1), peers: peering{told: make(chan topology.Observation, 1)}}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.kicks == nil {
		p.kicks = map[string]chan struct{}{}
	}
	p.kicks[node] = w.kick
	running.Go(func() {
		defer p.forget(w)
		w.run(ctx)
	})
	return stop
}

// forget removes w's channel, unless a newer watcher has replaced it.
func (p *Prober) forget(w *watcher) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.kicks[w.node] == w.kick {
		delete(p.kicks, w.node)
	}
}

// Kick starts a probe of the named node now, or of every node if node is "". It never blocks.
// Several kicks during one probe cause only one more probe.
func (p *Prober) Kick(node string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, kick := range p.kicks {
		if node != "" && node != name {
			continue
		}
		select {
		case kick <- struct{}{}:
		default:
		}
	}
}

func (p *Prober) log() *slog.Logger {
	if p.Log == nil {
		return slog.New(slog.DiscardHandler)
	}
	return p.Log
}

// A watcher probes one node. Only one goroutine uses it.
type watcher struct {
	*Prober
	node string
	kick chan struct{} // buffer of one; Kick sends to it

	asker  *asker    // nil while there is no connection
	failed bool      // the last probe failed
	crisis time.Time // start of the time without a primary; zero while there is one

	peers   peering
	refusal refusal
	place   place
	queries sync.WaitGroup
}

func (w *watcher) run(ctx context.Context) {
	defer w.queries.Wait()
	defer w.leave()
	defer w.hangUp()
	defer w.join("")
	for ctx.Err() == nil {
		begun := time.Now()
		w.probe(ctx)
		w.tendBeacon(ctx)
		w.wait(ctx, begun)
	}
}

// wait returns when the next probe is due. begun is the start of the last one.
func (w *watcher) wait(ctx context.Context, begun time.Time) {
	spread := 0.9 + 0.2*rand.Float64() // so that many clients do not probe at the same moment
	for {
		v, changed := w.Board.WatchPrimary()
		pause := time.Duration(spread * float64(w.pace(v, time.Now())))
		timer := time.NewTimer(time.Until(begun.Add(pause)))
		select {
		case <-timer.C:
			return
		case o := <-w.peers.told:
			if timer.Stop(); !w.take(ctx, o) {
				return
			}
			begun, spread = time.Now(), 1.25+0.2*rand.Float64() // longer than the peer's, which therefore goes on
			continue
		case <-w.kick:
		case <-ctx.Done():
		case <-changed: // the cluster may have lost its primary
			timer.Stop()
			continue
		}
		timer.Stop()
		return
	}
}

// pace returns the time between two probes for view v at now.
func (w *watcher) pace(v *topology.View, now time.Time) time.Duration {
	quiet := orDefault(w.Interval, DefaultInterval)
	if v.Primary >= 0 {
		w.crisis = time.Time{}
		return quiet
	}
	if w.crisis.IsZero() {
		w.crisis = now
	}
	pace := orDefault(w.Crisis, DefaultCrisis)
	if now.Sub(w.crisis) >= longCrisis {
		pace = max(pace, slowCrisis)
	}
	return min(pace, quiet)
}

func orDefault(d, otherwise time.Duration) time.Duration {
	if d <= 0 {
		return otherwise
	}
	return d
}

// probe sends one probe, and adds the result to the board.
func (w *watcher) probe(ctx context.Context) {
	o, err := topology.Observation{}, errAskAgain
	if w.place.query != nil {
		o, err = w.keepPlace(ctx)
	}
	if errors.Is(err, errAskAgain) {
		o, err = w.askTwice(ctx)
	}
	if !isQueued(err) {
		w.leave()
	}
	if ctx.Err() == nil { // otherwise the prober was stopped, which says nothing about the node
		w.report(ctx, o, err)
	}
}

// askTwice sends a probe. If it fails on the open connection, askTwice tries a new one: the old session may have been
// terminated although the node is well.
func (w *watcher) askTwice(ctx context.Context) (topology.Observation, error) {
	var o topology.Observation
	var err error
	left := w.timeout()
	if w.asker != nil {
		begun := time.Now()
		o, err = w.ask(ctx, left, nil)
		left -= time.Since(begun)
	}
	if w.asker == nil && left > 0 && ctx.Err() == nil {
		var connect connectFunc
		if connect, err = w.prepare(ctx); err == nil {
			o, err = w.ask(ctx, left, connect)
		}
	}
	return o, err
}

func (p *Prober) timeout() time.Duration { return orDefault(p.Timeout, DefaultTimeout) }

// A connectFunc makes a connection to one node.
type connectFunc = func(context.Context) (*pgconn.PgConn, error)

// prepare returns the function for the next attempt to connect.
func (w *watcher) prepare(ctx context.Context) (connectFunc, error) {
	if w.Prepare == nil {
		return func(ctx context.Context) (*pgconn.PgConn, error) { return w.Connect(ctx, w.node) }, nil
	}
	connect, err := w.Prepare(ctx, w.node)
	if err != nil {
		return nil, &failure{oneLine(err), err} // an error of the network in it is not about the node
	}
	return connect, nil
}

func (w *watcher) hangUp() {
	w.close(w.asker)
	w.asker = nil
}

// close closes the connection of a, which may be nil.
func (w *watcher) close(a *asker) {
	if a != nil {
		w.beacons.withdraw(a.made)
		a.close()
	}
}

// report adds the result of a probe to the board.
func (w *watcher) report(ctx context.Context, o topology.Observation, err error) {
	o.Node, o.At = w.node, time.Now()
	var pg *pgconn.PgError
	switch {
	case err == nil:
		if w.failed {
			w.log().InfoContext(ctx, "node answers again", "node", w.node, "role", o.Role.String())
		}
	case errors.As(err, &pg) && pg.Code == tooManyConnections:
		w.log().DebugContext(ctx, "no connection left for the probe", "node", w.node, "error", err)
		return
	default:
		o.Err, o.Queued = brief(err), isQueued(err)
		if !w.failed {
			w.log().WarnContext(ctx, "node does not answer", "node", w.node, "error", o.Err)
		}
	}
	w.failed = err != nil
	w.observe(&o)
	w.tellPeers(&o)
}

func (w *watcher) observe(o *topology.Observation) {
	w.Board.Observe(*o)
	if w.Heard != nil {
		w.Heard(o)
	}
}
