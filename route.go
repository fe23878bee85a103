package helios

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// A place is the node for a statement, with the reason. Only Cluster.decide chooses nodes.
type place struct {
	node         *node
	replica      bool    // whether the node was chosen as a replica
	mustProve    bool    // whether the node must prove before the read that it has replayed minLSN
	minLSN       wal.LSN // position the read must see; 0 for any
	unlocated    uint64  // number of writes of the session whose positions this read must also find out; 0 for none
	unflushed    bool    // whether these writes may have been committed without waiting for their flush
	checkVisible bool    // whether the primary must first prove that it shows what the session has read on replicas
	reason       string  // explains the choice, for Explain
}

// tries holds the results of earlier attempts to execute the same statement.
type tries struct {
	tried            []*node // replicas that failed or were behind
	behind           int     // number of replicas that had not replayed enough
	toPrimary        bool    // whether a replica could not execute the statement; it then runs on the primary
	repeated         int     // how often the statement was repeated on the same node
	readOnlyRefusals int     // how often a primary refused a write as read-only, but said afterwards that it accepts writes
	attempts         int
	resent           int          // how often the statement was repeated after a part of it had been sent
	stalls           int          // number of failures on other nodes than replicas; the pauses grow with this number
	since            time.Time    // when the statement first found no node; zero if it has always found one
	hidden           int          // number of waits until the primary shows what the session has read on replicas
	deadline         time.Time    // end of the wait for a node; zero before the first wait
	sees             wal.Position // position that the statement must see, fixed when it begins to wait for a replica
	located          bool         // whether the positions of all writes before the statement are known
	catchUpBy        time.Time    // end of the wait for a replica to catch up; zero before the first wait
	impatient        bool         // whether the statement does not wait any more for a replica to catch up
	last             error        // error of the last attempt

	strong *primaryState // what a strong read must see on a replica; nil if it runs on the primary, and for other statements
}

// maxBehind is the number of replicas that are asked to prove a position. After that, the read
// goes to the primary.
const maxBehind = 2

// errStillBehind means that there are replicas, but none has replayed enough yet.
var errStillBehind = errors.New("no replica has replayed what the session has seen")

// errUnknownPosition means that the position of one of the session's writes is unknown.
var errUnknownPosition = errors.New("the position of the session's last write is not known yet")

// Reasons why no replica can be used for a read. Usually the read then runs on the primary. These
// errors are frequent, so they are allocated only once.
var (
	errNoneSuitable  = unsent("", fmt.Errorf("%w is up and suitable", ErrNoReplica))
	errAllBehind     = unsent("", fmt.Errorf("%w: %w", ErrNoReplica, errStillBehind))
	errOffTimeline   = unsent("", fmt.Errorf("%w is known to be on the primary's timeline", ErrNoReplica))
	errNoSwitchPoint = unsent("", fmt.Errorf("%w: the switch point of the newest timeline is not known", ErrNoReplica))
	errNoPosition    = unsent("", fmt.Errorf("%w: %w", ErrNoReplica, errUnknownPosition))
	errNoBound       = unsent("", fmt.Errorf("%w: the primary's position at that time is not known", ErrNoReplica))
)

// whyPrimary returns the reason to use the primary after err, one of the errors above.
func whyPrimary(err error) string {
	switch {
	case errors.Is(err, errStillBehind):
		return errStillBehind.Error()
	case errors.Is(err, errUnknownPosition):
		return errUnknownPosition.Error()
	default:
		return "no replica can answer it"
	}
}

// errWritesOnHold means that companions have writes on hold, although a node would accept them.
var errWritesOnHold = errors.New("companions have writes on hold until the primary has changed")

// errNewerTimeline means that even the known primary may not have what the session has seen.
var errNewerTimeline = errors.New("the session has seen a newer timeline than any known node")

// decide chooses a node for q with the present information, and stores it in p. It considers the hint,
// the class of the statement, the consistency level, and then the candidates, from which the balancer
// chooses. It is not called for statements in transactions and pinned sessions, which already have a
// connection.
//
// If the error wraps ErrNoPrimary, ErrNoReplica or ErrSplitBrain, a later call may succeed. After an
// error, p has no node, but it has the position that the statement must see, if that is known.
func (c *Cluster) decide(r *routes, q *query, t *tries, p *place) error {
	*p = place{}
	if q.wish.node != "" {
		return c.decideNode(r, q.wish.node, p)
	}
	if (q.level.kind != levelEventual || !q.onlyReads()) && q.session.ahead(r.view) {
		return unsent("", fmt.Errorf("%w: the session has seen a newer timeline than %s", ErrNoPrimary, r.view.Timeline))
	}
	if q.reportsLoss() { // also before a statement on the primary, which may be a new primary
		if _, verdict, err := c.requiredLSN(r, q); verdict == wal.Lost {
			return err
		}
	}
	if t.strong != nil {
		if err := c.decideStrong(r, q, t, p); err == nil || t.canWait(q, err) {
			return err
		}
		t.strong = nil
	}
	why, primary := c.needsPrimary(q, t)
	if !primary {
		err := c.decideReplica(r, q, t, p)
		if err == nil || errors.Is(err, ErrWriteLost) || errors.Is(err, errNewerTimeline) {
			return err
		}
		if t.canWait(q, err) || c.config.replicasOnly() || c.config.ReplicaFallback == FallbackError {
			return err
		}
		why = whyPrimary(err)
	}
	return c.decidePrimary(r, q, why, p)
}

// needsPrimary reports whether q must run on the primary, and why.
func (c *Cluster) needsPrimary(q *query, t *tries) (string, bool) {
	switch {
	case c.config.replicasOnly():
		return "", false
	case c.config.primaryOnly():
		return "target_session_attrs requires a server that accepts writes", true
	case t.toPrimary:
		return "a replica could not execute it", true
	case c.serializable():
		return "sessions are serializable by default, which standbys refuse", true
	case q.hint() == router.HintPrimary:
		return "hint", true
	case q.beginsOnReplica():
		return reasonStrong, q.level.kind == levelStrong
	case q.writingTx:
		return "a transaction that may write", true
	case q.hint() == router.HintReplica && q.stmt.Class <= router.Write:
		return "", false
	case q.stmt.Class != router.Read:
		return q.stmt.Reason, true
	case q.treatAsWrite:
		return "a replica has refused this text before", true
	case q.level.kind == levelStrong:
		return reasonStrong, true
	default:
		return "", false
	}
}

// serializableFor is the time for which reads stay on the primary after a standby has refused a
// session that is serializable by default. After that, the next read tries a standby again,
// because the default may have changed.
const serializableFor = time.Second

// serializable reports whether a standby has recently refused a session that is serializable by
// default.
func (c *Cluster) serializable() bool {
	until := c.serialUntil.Load()
	return until != 0 && !c.endSerializable(until)
}

// endSerializable reports whether the Unix time until is in the past. If so, it clears serialUntil.
func (c *Cluster) endSerializable(until int64) bool {
	if c.now().UnixNano() < until {
		return false
	}
	c.serialUntil.CompareAndSwap(until, 0)
	return true
}

// decideNode returns the node that the caller has named.
func (c *Cluster) decideNode(r *routes, name string, p *place) error {
	n := r.byName[name]
	if n == nil {
		return unsent("", fmt.Errorf("there is no node %q: %s", name, r.describe()))
	}
	v := nodeIn(r.view, n.name)
	if v != nil && v.State == topology.StateRefused {
		return unsent(n.name, errors.New(v.Reason))
	}
	p.node, p.reason = n, "the caller named this node"
	return nil
}

// decidePrimary returns the primary.
func (c *Cluster) decidePrimary(r *routes, q *query, why string, p *place) error {
	switch {
	case r.view.Split:
		return unsent("", fmt.Errorf("%w: stop one, make it a standby, or remove it with Cluster.RemoveReplica: %s", ErrSplitBrain, r.describe()))
	case r.primary == nil && r.readablePrimary != nil && (!q.mayBeginWrite(r.view.Told.Hold) && !q.stmt.ByCatalog || q.isShow()) && q.level.kind != levelStrong:
		*p = place{node: r.readablePrimary, reason: why + "; it accepts no writes"}
		return nil
	case r.primary == nil && r.view.Told.Hold:
		return unsent("", fmt.Errorf("%w: %w, in epoch %d: %s", ErrNoPrimary, errWritesOnHold, r.view.Told.Epoch, r.describe()))
	case r.primary == nil:
		return unsent("", fmt.Errorf("%w: %s", ErrNoPrimary, r.describe()))
	case q.writes() && c.config.MinReplicas > 0:
		if n := r.healthy(c.config.MaxLag); n < c.config.MinReplicas {
			return unsent("", fmt.Errorf("%w: %d healthy replicas, but min_replicas is %d", ErrNoReplica, n, c.config.MinReplicas))
		}
	}
	*p = place{node: r.primary, reason: why}
	if !q.writes() {
		if n, some := q.session.unlocatedWrites(); some && c.asksPosition(q.session, askInterval) {
			p.unlocated, p.unflushed = n, q.session.mayBeUnflushed()
		}
	}
	return nil
}

// decideReplica returns a replica for a read.
func (c *Cluster) decideReplica(r *routes, q *query, t *tries, p *place) error {
	switch q.level.kind {
	case levelEventual:
		p.minLSN, p.reason = c.catalogLSN(r, q), "read"
		return c.pickFresh(r, p, q, t)
	case levelBounded:
		lsn, known := t.awaited(r)
		if !known {
			lsn, known = c.board.PrimaryAt(c.now().Add(-q.level.bound))
		}
		if !known {
			return errNoBound
		}
		p.minLSN, p.reason = max(lsn, c.catalogLSN(r, q)), "bounded read"
		return c.pickFresh(r, p, q, t)
	case levelSession, levelStrong:
	}
	p.reason = "session read"
	if lsn, known := t.awaited(r); known {
		p.minLSN = lsn
		return c.pickFresh(r, p, q, t)
	}
	if q.session == &c.dbSession {
		if err := c.lostTail(r.view); err != nil {
			return err
		}
	}
	if _, some := q.session.unlocatedWrites(); some && !t.located && (r.primary != nil || r.readablePrimary != nil || q.session.mustLocate()) {
		return errNoPosition
	}
	if q.session.ahead(r.view) {
		c.prober.Kick("")
		return unsent("", fmt.Errorf("%w: %w", ErrNoPrimary, errNewerTimeline))
	}
	lsn, verdict, err := c.requiredLSN(r, q)
	switch verdict {
	case wal.Lost:
		return err
	case wal.Undecided:
		return errNoSwitchPoint
	case wal.Kept:
	}
	p.minLSN = max(lsn, c.floorLSN(r.view), c.catalogLSN(r, q))
	return c.pickFresh(r, p, q, t)
}

// catalogLSN returns the position that a replica must have replayed so that the functions in q are
// those that the driver has found in the catalog. It is 0 if q calls no functions of the application.
func (c *Cluster) catalogLSN(r *routes, q *query) wal.LSN {
	if !q.stmt.ByCatalog {
		return 0
	}
	return c.catalog.seen.keptLSN(r.view)
}

// requiredLSN returns the position that q must see. It returns an error if something that the session
// has seen is lost. The session of the whole *sql.DB reports only the loss of its own writes: the others
// are those of other programs, or other handles report them.
func (c *Cluster) requiredLSN(r *routes, q *query) (wal.LSN, wal.Verdict, error) {
	lsn, verdict, lost := q.session.requiredLSN(r.view)
	switch {
	case verdict != wal.Lost:
		return lsn, verdict, nil
	case lost.onlyRead && !q.hasSession():
		return lsn, wal.Kept, nil
	}
	c.counts.writesLost.Add(1)
	return lsn, verdict, unsent("", lost.error())
}

// pickFresh chooses a replica that has replayed p.minLSN. It prefers replicas that are known to
// have replayed it. Otherwise it chooses one that must prove it.
func (c *Cluster) pickFresh(r *routes, p *place, q *query, t *tries) error {
	switch {
	case p.minLSN == 0 && q.tracked && len(r.current) > 0:
		// On other replicas, the timeline of the data that the read sees would be unknown.
		return c.pick(r, r.current, r.currents, p, q, t)
	case p.minLSN == 0:
		return c.pick(r, r.replicas, r.loads, p, q, t)
	case c.pick(r, r.current, r.currents, p, q, t) == nil:
		return nil
	case len(r.current) == 0:
		return errOffTimeline
	case t.behind < maxBehind:
		p.mustProve = true
		if c.pick(r, r.current, r.currents, p, q, t) == nil {
			return nil
		}
	}
	return errAllBehind
}

// pick lets the balancer choose one of nodes.
func (c *Cluster) pick(r *routes, nodes []*node, loads []*router.Backend, p *place, q *query, t *tries) error {
	var need router.Need // assigned field by field, because a struct literal costs a copy
	need.Zone, need.MaxLag, need.Now, need.MaxWeight = c.config.Zone, c.config.MaxLag, c.clock.now(), r.heaviest
	if len(t.tried) > 0 || p.mustProve {
		exclude(nodes, &need, p, t)
	}
	if !p.mustProve {
		need.Replayed = p.minLSN
	}
	i := c.config.Balance.Pick(loads, &need, q.seed)
	if i < 0 {
		return errNoneSuitable
	}
	p.node, p.replica = nodes[i], true
	return nil
}

// exclude excludes replicas that this statement has already tried. If the node must prove
// a position, it also excludes replicas that have just failed to do so.
func exclude(nodes []*node, need *router.Need, p *place, t *tries) {
	now := int64(0)
	for i, n := range nodes {
		if p.mustProve && n.fitness.rests(&now) || slices.Contains(t.tried, n) {
			need.Tried.Add(i)
		}
	}
}

// describe returns the states of all nodes in one line, for an error.
func (r *routes) describe() string {
	texts := make([]string, len(r.view.Nodes))
	for i := range r.view.Nodes {
		v := &r.view.Nodes[i]
		texts[i] = v.Name + " is " + v.State.String()
		switch n := r.byName[v.Name]; {
		case v.Reason != "":
			texts[i] += " (" + v.Reason + ")"
		case v.State == topology.StateUp:
			texts[i] += " (" + v.Role.String() + ")"
		case n != nil && n.refusal.Load() != nil: // the server has refused the prober's last attempt to connect
			texts[i] += " (" + n.refusal.Load().Error() + ")"
		}
	}
	return strings.Join(texts, "; ")
}
