package share

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/fresh"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/speed"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/wal"
)

// A Sharer forms the groups of one cluster.
type Sharer struct {
	nodes  *nodes.Set
	conns  int           // maximum number of connections to a node
	schema func() uint64 // the version for pool.Conn.Schema
	lines  sync.Map      // from *nodes.Node to *line
	groups sync.Pool     // of unused *group
	shared atomic.Uint64 // reads that were answered together with others
	times  *speed.Statements
}

// New returns a sharer for nodes with at most conns connections each. The result of schema changes when
// prepared statements may have become invalid.
func New(set *nodes.Set, conns int, times *speed.Statements, schema func() uint64) *Sharer {
	return &Sharer{nodes: set, conns: max(conns, 1), times: times, schema: schema}
}

// Crowded reports whether n has so many statements that one more would wait for a connection. Behind a
// pooler, one other statement is enough: each round trip there carries a proof, and wakes one more process.
// Such a group takes only the reads that are ready, and waits for no other.
func (s *Sharer) Crowded(n *nodes.Node) bool {
	running := n.Running()
	return running >= s.conns || (running > 0 && n.Path().Shares())
}

// Shared returns the number of reads that were answered in a round trip with others. s may be nil.
func (s *Sharer) Shared() uint64 {
	if s == nil {
		return 0
	}
	return s.shared.Load()
}

// A Caller encodes the arguments of a read and keeps its rows. The goroutine of the leader calls it. After an
// error or a panic, only this read has no answer.
type Caller interface {
	// Bind encodes the arguments for p into b. It is not called after Do has returned.
	Bind(conn *pool.Conn, p *pool.Prepared, b *pool.Bound) error
	// Describe takes the columns of a read with OneShot, before its rows. It may be called after Do has returned Left.
	Describe(conn *pool.Conn, fields []pgconn.FieldDescription)
	// Row takes a row, which is valid only during the call. It may be called after Do has returned Left.
	Row(row [][]byte) error
}

// A Read is one statement that only reads. It can be used again, unless Do has returned Left.
type Read struct {
	Caller        Caller
	Stmt          *router.Statement
	OnPrimary     bool       // whether the node was chosen as the primary
	Need          fresh.Need // on a replica; the group asks for a proof unless the replica is known to meet it
	MinLSN        wal.LSN    // the position in Need, or a guess of it; a replica that lacks it must not describe the statement
	CheckDefaults bool       // with a proof: as in pool.Call
	Look          bool       // whether the caller needs Bound

	OneShot  bool      // whether the text is parsed for this execution only
	Prepared time.Time // a statement that a connection has prepared before this time must not be used

	// The answer, apart from the rows.
	Evidence fresh.Evidence // on a replica, the caller must verify it before it returns a row
	Bound    pool.Sight
	Tag      []byte        // the command tag
	Took     time.Duration // the round trip of the group

	Alone Stopwatch // for the execution without a group

	text   speed.Text
	done   chan Outcome // capacity 1
	bound  pool.Bound   // belongs to the leader
	spoilt bool         // belongs to the leader; whether the answer cannot be used

	mu   sync.Mutex // held during Caller.Bind
	left bool       // guarded by mu; whether Do has returned Left
}

// An Outcome is the result of Do.
type Outcome uint8

const (
	// Declined means that the read has not joined a group.
	Declined Outcome = iota
	// Answered means that the caller has all rows. The group has not verified that they are fresh.
	Answered
	// Failed means that the read has no valid answer, although it may have been executed.
	Failed
	// Left is like Failed, after the context has ended. The group still uses the Read and its Caller.
	Left
	// Behind is for the caller of Do. It means that the answer was too old, and that the read may join another group.
	Behind

	regroup // the leader has left before it had a connection
)

// smallSize is the maximum size of the text of a read in a group, that of its arguments, and that of its answer, in bytes.
// Connections rarely keep longer texts prepared.
const smallSize = 8 << 10

// Do executes r on n together with other reads, if its text has been fast and small so far.
func (s *Sharer) Do(ctx context.Context, n *nodes.Node, r *Read) Outcome {
	r.text = s.times.Of(r.Stmt.Fingerprint())
	r.Alone = Stopwatch{sharer: s, text: r.text}
	fits := r.text.Trusted() && len(r.Stmt.SQL) <= smallSize
	if !fits || s.nodes.PathsDiffer() || r.Stmt.Is(router.MayShowLockTimeout) { // a group has its own lock_timeout
		return Declined
	}
	l := s.line(n)
	if r.done == nil {
		r.done = make(chan Outcome, 1)
	}
	outcome := regroup
	for outcome == regroup {
		if ctx.Err() != nil {
			return Failed
		}
		r.spoilt = false
		if g := l.join(r); g != nil {
			g.lead(ctx)
			outcome = <-r.done
		} else {
			outcome = r.await(ctx)
		}
	}
	if outcome == Answered {
		r.text.Answered()
	}
	return outcome
}

// await waits for the leader.
func (r *Read) await(ctx context.Context) Outcome {
	ended := ctx.Done()
	if ended == nil {
		return <-r.done
	}
	select {
	case outcome := <-r.done:
		return outcome
	case <-ended:
		r.mu.Lock()
		defer r.mu.Unlock()
		r.left = true
		return Left
	}
}

// bind encodes the arguments. It returns false if that fails, or if the caller has left. A panic is
// ignored here: it happens again in the goroutine of the caller, which executes the read alone.
func (r *Read) bind(conn *pool.Conn, p *pool.Prepared) (ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.left {
		return false
	}
	defer func() {
		if recover(); !ok { //nolint:errcheck // see above
			r.bound = pool.Bound{} // it may be large
			r.text.AddPenalty(speed.PenaltyForFailure)
		}
	}()
	return r.Caller.Bind(conn, p, &r.bound) == nil && r.bound.Size() <= smallSize
}

// take passes a row to the caller. It ignores a panic, like bind.
func (r *Read) take(row [][]byte) {
	if r.spoilt {
		return
	}
	r.spoilt = true
	defer func() { recover() }() //nolint:errcheck // see above
	r.spoilt = r.Caller.Row(row) != nil
}

func (s *Sharer) line(n *nodes.Node) *line {
	l, ok := s.lines.Load(n)
	if !ok {
		s.forgetRemoved()
		l, _ = s.lines.LoadOrStore(n, &line{sharer: s, node: n, pace: speed.NewPace(n.Trip()), procs: runtime.GOMAXPROCS(0)})
	}
	return l.(*line) //nolint:forcetypeassert // lines contains nothing else
}

// forgetRemoved removes the lines of nodes that have left the cluster.
func (s *Sharer) forgetRemoved() {
	routes := s.nodes.Routes()
	for key := range s.lines.Range {
		if n, _ := key.(*nodes.Node); routes.Node(n.Name()) != n {
			s.lines.Delete(n)
		}
	}
}

// A Stopwatch measures a read that is executed alone. Only such executions make a text trusted.
type Stopwatch struct {
	sharer   *Sharer
	text     speed.Text
	begun    time.Time     // zero unless an execution is being measured
	took     time.Duration // until the first answer
	answered bool
	received int64 // bytes that the connection had received at begun
}

// Start is called before the arguments are encoded.
func (w *Stopwatch) Start(conn *pool.Conn) {
	w.begun, w.answered, w.received = time.Now(), false, conn.Received()
}

// Answered is called when the first row or the end has arrived without an error. The time after it
// depends on the application.
func (w *Stopwatch) Answered(n *nodes.Node) {
	w.took, w.answered = time.Since(w.begun), true
	n.Trip().Saw(w.took)
}

// Stop is called before the connection is given back to n.
func (w *Stopwatch) Stop(n *nodes.Node, conn *pool.Conn) {
	if w.begun.IsZero() {
		return
	}
	if !w.answered {
		w.took = time.Since(w.begun)
	}
	w.begun = time.Time{}
	switch fast, slow := w.sharer.line(n).judge(w.took); {
	case conn.Received()-w.received > smallSize:
		w.text.AddPenalty(speed.PenaltyForHarm)
	case slow:
		w.text.Delayed()
	case fast && w.answered:
		w.text.AddPenalty(-1)
	}
}
