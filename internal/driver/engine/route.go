package engine

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/driver/catalog"
	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/ledger"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/offload"
	"github.com/heliosdb/helios/internal/driver/strong"
	"github.com/heliosdb/helios/internal/tracker"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// A chooser chooses the node for each attempt of a statement, and waits if there is none.
type chooser struct {
	config   *Config
	nodes    *nodes.Set
	catalog  *catalog.Catalog
	ledger   *ledger.Ledger
	waiters  *nodes.ReplayWaiters
	trackers *tracker.Follower // nil if the DSN names none
	costs    costModel

	serialUntil atomic.Int64 // until this Unix time in ns, sessions count as serializable by default; 0 if no time is set
}

// A place is the node for a statement, with the reason. Only chooser.decide chooses nodes.
type place struct {
	node         *nodes.Node
	replica      bool    // whether the node was chosen as a replica
	mustProve    bool    // whether the node must prove before the read that it has replayed minLSN
	minLSN       wal.LSN // position the read must see; 0 for any
	beside       bool    // whether minLSN is only a guess, because the query of this global read is under way
	shownBy      uint64  // while the node has this generation, it need not have replayed the last byte of minLSN; 0 for none
	unlocated    uint64  // number of the session's newest write whose position this read must also find out; 0 for none
	unflushed    bool    // whether these writes may have been committed without waiting for their flush
	checkVisible bool    // whether the primary must first prove that it shows what the session has read on replicas
	reason       string  // explains the choice, for Explain

	cause offload.Reason // why the node is not a replica, for the counters
}

// tries holds the results of earlier attempts to execute the same statement.
type tries struct {
	nodes.WaitState
	tried            []*nodes.Node // replicas that failed or were behind
	behind           int           // number of replicas that had not replayed enough
	toPrimary        bool          // whether a replica could not execute the statement; it then runs on the primary
	repeated         int           // how often the statement was repeated on the same node
	readOnlyRefusals int           // how often a primary refused a write as read-only, but said afterwards that it accepts writes
	attempts         int
	alone            bool          // whether the read has tried to join a group
	resent           int           // how often the statement was repeated after a part of it had been sent
	hidden           int           // number of waits until the primary shows what the session has read on replicas
	sees             wal.Position  // position that the statement must see, fixed by the answer of the primary, or when it begins to wait for a replica
	located          bool          // whether the positions of all writes before the statement are known
	catchUpBy        time.Time     // end of the wait for a replica to catch up; zero before the first wait
	catchUp          time.Duration // length of this wait, rounded down to catch_up/2ⁿ, so that reads with similar deadlines learn from each other
	doneWaiting      bool          // whether the statement does not wait any more for a replica to catch up
	onlyReached      bool          // whether only a replica that has told the position is asked for a proof
	inBatch          bool          // whether several other global reads have got that position at the same moment
	unanswered       bool          // whether the primary has not told the position for a global read

	inquiry inquiry       // of a global read
	strong  *strong.State // what a strong read must see on a replica; nil if it runs on the primary, and for other statements
}

// maxBehind is the number of replicas that are asked to prove a position. After that, the read
// goes to the primary.
const maxBehind = 2

// errStillBehind means that there are replicas, but none has replayed enough yet.
var errStillBehind = errors.New("no replica has replayed what the session has seen")

// Reasons why no replica can be used for a read. Usually the read then runs on the primary. These
// errors are frequent, so they are allocated only once.
var (
	errNoneSuitable = fault.Unsent("", fmt.Errorf("%w is up and suitable", fault.ErrNoReplica))
	errAllBehind    = fault.Unsent("", fmt.Errorf("%w: %w", fault.ErrNoReplica, errStillBehind))
	errOffTimeline  = fault.Unsent("", fmt.Errorf("%w is known to be on the primary's timeline", fault.ErrNoReplica))
	errNoBound      = fault.Unsent("", fmt.Errorf("%w: the primary's position at that time is not known", fault.ErrNoReplica))
)

// whyPrimary returns the reason to use the primary after err, one of the errors above.
func whyPrimary(err error) (string, offload.Reason) {
	const other = "no replica can answer it"
	switch {
	case errors.Is(err, errStillBehind):
		return errStillBehind.Error(), offload.Behind
	case errors.Is(err, ledger.ErrUnknownPosition):
		return ledger.ErrUnknownPosition.Error(), offload.UnknownLSN
	case errors.Is(err, errNoneSuitable):
		return other, offload.NoReplica
	case errors.Is(err, errNoBound), errors.Is(err, errUnanswered):
		return other, offload.UnknownLSN
	default: // errOffTimeline, or a switch point is not known
		return other, offload.Timeline
	}
}

// errWritesOnHold means that companions have writes on hold, although a node would accept them.
var errWritesOnHold = errors.New("companions have writes on hold until the primary has changed")

// decide chooses a node for q with the present information, and stores it in p. It considers the hint,
// the class of the statement, the consistency level, and then the candidates, from which the balancer
// chooses. It is not called while the Conn keeps a physical connection, as after the first statement of a
// transaction.
//
// If the error wraps ErrNoPrimary, ErrNoReplica or ErrSplitBrain, a later call may succeed. After an
// error, p has no node, but it has the position that the statement must see, if that is known.
func (c *chooser) decide(r *nodes.Routes, q *query, t *tries, p *place) error {
	*p = place{}
	if q.options.Node != "" {
		return c.decideNode(r, q.options.Node, p)
	}
	if q.defaultLevel {
		q.level = c.config.levelIn(r)
	}
	if (q.level.Kind != LevelEventual || !q.onlyReads()) && q.session.Ahead(r.View) {
		return fault.Unsent("", fmt.Errorf("%w: the session has seen a newer timeline than %s", fault.ErrNoPrimary, r.View.Timeline))
	}
	if q.reportsLoss() { // also before a statement on the primary, which may be a new primary
		if err := c.ledger.Lost(r.View, q.session); err != nil {
			return err
		}
	}
	if t.strong != nil {
		if err := c.decideStrong(r, q, t, p); err == nil || t.canWait(q, err) {
			return err
		}
		t.strong = nil
	}
	why, cause := c.needsPrimary(r, q, t)
	if cause == offload.None {
		err := c.decideReplica(r, q, t, p)
		if err == nil || errors.Is(err, errMustAsk) || errors.Is(err, fault.ErrWriteLost) || errors.Is(err, ledger.ErrNewerTimeline) {
			return err
		}
		if errors.Is(err, errStillBehind) {
			c.ledger.CompleteRecord(p.minLSN)
		}
		if t.canWait(q, err) || c.config.ReplicasOnly || c.config.NoFallback {
			return err
		}
		if why, cause = whyPrimary(err); len(r.Replicas) == 0 {
			cause = offload.NoReplica
		}
	}
	err := c.decidePrimary(r, q, why, p)
	p.cause = cause
	return err
}

// needsPrimary returns why q must run on the primary, as a text and for the counters. The result is
// offload.None if q may use a replica.
func (c *chooser) needsPrimary(r *nodes.Routes, q *query, t *tries) (string, offload.Reason) {
	switch {
	case c.config.ReplicasOnly:
		return "", offload.None
	case c.config.PrimaryOnly:
		return reasonTarget, offload.Requested
	case q.hint() == router.HintPrimary:
		return reasonHint, offload.Requested
	case q.readOnlyTx && q.hint() != router.HintReplica && c.catalog.Full():
		return reasonUnknown, offload.UnknownName // a later statement could not be looked up
	case q.writingTx:
		return reasonWritingTx, offload.Transaction
	case c.serializable() && !q.namesLevel:
		return "sessions are serializable by default, which standbys refuse", offload.Serializable
	case t.toPrimary:
		return reasonRefused, offload.Statement
	case q.beginsOnReplica() && q.level.Kind == LevelStrong:
		return reasonStrong, offload.Requested
	case q.snapshotPerStmt && q.level.Kind == LevelGlobal: // its replica could fall behind between two statements
		return reasonReadCommitted, offload.Transaction
	case q.defaultLevel && r.TakesNoWrites && r.ReadablePrimary != nil && c.config.Level.seesAllPrograms():
		return "no node takes writes", offload.UnknownLSN
	case q.beginsOnReplica():
		return "", offload.None
	case q.hint() == router.HintReplica && q.stmt.Class <= router.Write:
		return "", offload.None
	case q.stmt.Class != router.Read:
		return q.stmt.Reason, offload.Statement
	case q.treatAsWrite && q.stmt.Learned():
		return reasonRefusedOnce, offload.Statement
	case q.treatAsWrite:
		return reasonMayWrite, offload.Statement
	case q.stmt.HasUnknown() && len(r.Replicas) > 0: // without replicas, names are not looked up
		return reasonUnknown, offload.UnknownName
	case q.level.Kind == LevelStrong:
		return reasonStrong, offload.Requested
	default:
		return "", offload.None
	}
}

// serializableFor is the time for which reads stay on the primary after a standby has refused a
// session that is serializable by default. After that, the next read tries a standby again,
// because the default may have changed.
const serializableFor = time.Second

// serializable reports whether a standby has recently refused a session that is serializable by
// default.
func (c *chooser) serializable() bool {
	until := c.serialUntil.Load()
	return until != 0 && !c.endSerializable(until)
}

// endSerializable reports whether the Unix time until is in the past. If so, it clears serialUntil.
func (c *chooser) endSerializable(until int64) bool {
	if time.Now().UnixNano() < until {
		return false
	}
	c.serialUntil.CompareAndSwap(until, 0)
	return true
}

// decideNode returns the node that the caller has named.
func (c *chooser) decideNode(r *nodes.Routes, name string, p *place) error {
	n := r.Node(name)
	if n == nil {
		return fault.Unsent("", fmt.Errorf("there is no node %q: %s", name, r.Describe()))
	}
	v := nodes.In(r.View, n.Name())
	if v != nil && v.State == topology.StateRefused {
		return fault.Unsent(n.Name(), errors.New(v.Reason))
	}
	p.node, p.reason = n, reasonNamed
	if v == nil || v.Role != topology.RoleReplica {
		p.cause = offload.Requested
	}
	return nil
}

// decidePrimary returns the primary.
func (c *chooser) decidePrimary(r *nodes.Routes, q *query, why string, p *place) error {
	switch {
	case r.View.Split:
		return fault.Unsent("", fmt.Errorf("%w: stop one, make it a standby, or remove it with Cluster.RemoveReplica: %s", fault.ErrSplitBrain, r.Describe()))
	case r.Primary == nil && r.ReadablePrimary != nil && q.needsNoWritableNode(r.View.Told.Hold):
		*p = place{node: r.ReadablePrimary, reason: why + "; it accepts no writes"}
		return nil
	case r.Primary == nil && r.View.Told.Hold:
		return fault.Unsent("", fmt.Errorf("%w: %w, in epoch %d: %s", fault.ErrNoPrimary, errWritesOnHold, r.View.Told.Epoch, r.Describe()))
	case r.Primary == nil:
		return fault.Unsent("", fmt.Errorf("%w: %s", fault.ErrNoPrimary, r.Describe()))
	case q.writes() && c.config.MinReplicas > 0:
		if n := r.Healthy(c.config.MaxLag); n < c.config.MinReplicas {
			return fault.Unsent("", fmt.Errorf("%w: %d healthy replicas, but min_replicas is %d", fault.ErrNoReplica, n, c.config.MinReplicas))
		}
	}
	*p = place{node: r.Primary, reason: why}
	if !q.writes() {
		p.unlocated = c.ledger.LocateOnPrimary(q.session)
		if p.unlocated != 0 {
			p.unflushed = q.session.MayBeUnflushed()
		}
	}
	return nil
}

// decideReplica returns a replica for a read.
func (c *chooser) decideReplica(r *nodes.Routes, q *query, t *tries, p *place) (err error) {
	lsn, known := t.awaited(r)
	switch q.level.Kind {
	case LevelEventual:
		lsn, p.reason = c.catalog.MinLSN(r.View, q.stmt), "read"
	case LevelBounded:
		if !known {
			lsn, known = c.nodes.PrimaryAt(time.Now().Add(-q.level.Bound))
		}
		if !known {
			return errNoBound
		}
		lsn, p.reason = max(lsn, c.catalog.MinLSN(r.View, q.stmt)), "bounded read"
	case LevelSession, LevelStrong:
		p.reason = "session read"
		if !known {
			lsn, err = c.ledger.Required(r, ledger.Reader{Stmt: q.stmt, Session: q.session, OwnSession: q.hasSession(), Alone: !q.readOnlyTx, Located: t.located})
		}
	case LevelGlobal:
		p.reason = "global read"
		if !known {
			return c.decideGlobal(r, q, t, p)
		}
	}
	if err != nil {
		return err
	}
	p.minLSN = lsn
	return c.pickFresh(r, p, q, t)
}

// decideStrong chooses a replica that has replayed the position in t.strong.
func (c *chooser) decideStrong(r *nodes.Routes, q *query, t *tries, p *place) error {
	if t.toPrimary || !t.strong.Leads(r) {
		return errNoneSuitable
	}
	p.minLSN, p.reason = t.strong.Inserted(), "strong read"
	return c.pickFresh(r, p, q, t)
}

// pickFresh chooses a replica that has replayed p.minLSN. It prefers replicas that are known to
// have replayed it, and then the one that has shown it to the session. Otherwise it chooses one that
// must prove it.
func (c *chooser) pickFresh(r *nodes.Routes, p *place, q *query, t *tries) error {
	// A tracked read needs the timeline of the data that it sees.
	need := nodes.Need{OnTimeline: p.minLSN != 0 || (q.tracked && len(r.Current) > 0), MinLSN: p.minLSN, FallsBack: c.config.fallsBack(), Tried: t.tried}
	p.node = c.nodes.Pick(r, &need, q.seed)
	switch {
	case p.node != nil:
	case p.minLSN == 0:
		return errNoneSuitable
	case len(r.Current) == 0:
		return errOffTimeline
	case c.pickSame(r, p, q, t):
	case t.behind < maxBehind:
		p.mustProve, need.Prove, need.Reached = true, true, t.onlyReached
		p.node = c.nodes.Pick(r, &need, q.seed)
	}
	if p.node == nil {
		return errAllBehind
	}
	p.replica = true
	return nil
}

// pickSame chooses the replica that has shown p.minLSN to the session, and reports whether it is available.
func (c *chooser) pickSame(r *nodes.Routes, p *place, q *query, t *tries) bool {
	need := nodes.Need{OnTimeline: true, FallsBack: c.config.fallsBack(), Tried: t.tried, Generation: q.session.ShownBy(wal.Position{Timeline: r.View.Timeline, LSN: p.minLSN})}
	if need.Generation == 0 {
		return false
	}
	p.node = c.nodes.Pick(r, &need, q.seed)
	if p.node != nil {
		p.shownBy = need.Generation
	}
	return p.node != nil
}
