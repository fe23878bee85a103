package helios

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/wal"
)

// This file prevents a session from reading an older state on the primary than it has read on a
// replica before.
//
// A replica shows a commit as soon as it has replayed the commit record. The primary shows it only
// after the commit has waited for synchronous standbys (CommitTransaction in xact.c: first
// RecordTransactionCommit waits, then ProcArrayEndTransaction makes the commit visible). WAL
// positions do not show this difference, but transaction IDs do. See docs/adr/0014.

// A replicaSnapshot contains the bounds of a replica's snapshot. Transactions below xmin have ended.
// Those from xmax on were not visible. Those in between may have been running: a standby does not list
// the running transactions (GetSnapshotData in procarray.c).
type replicaSnapshot struct {
	timeline    wal.Timeline // timeline of the replica
	at          wal.LSN      // a replica that has replayed up to here shows everything in the snapshot
	xmin, xmax  uint64       // if xmin is below xmax, the transaction xmin was running
	uncommitted []uint64     // transactions below xmax that a replica at this position has not committed
}

// A lastSnapshot holds the newest snapshot that a session has read on a replica. The zero value is
// empty.
type lastSnapshot struct {
	mu       sync.Mutex
	snapshot replicaSnapshot // guarded by mu; zero if the primary shows everything that the session has read
}

// add records another snapshot. The greater bounds count: a replica that has replayed more shows
// everything that another replica shows.
func (s *lastSnapshot) add(l replicaSnapshot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case l.xmax == 0 || l.timeline < s.snapshot.timeline:
	case l.timeline > s.snapshot.timeline:
		s.snapshot = l
	case l.at > s.snapshot.at || l.xmax > s.snapshot.xmax || l.xmin > s.snapshot.xmin:
		s.snapshot = replicaSnapshot{l.timeline, max(l.at, s.snapshot.at), max(l.xmin, s.snapshot.xmin), max(l.xmax, s.snapshot.xmax), nil}
	}
}

// load returns the snapshot.
func (s *lastSnapshot) load() replicaSnapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.snapshot
}

// replace replaces the old snapshot by the next one, unless the session has read something newer.
func (s *lastSnapshot) replace(old, next replicaSnapshot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.snapshot.timeline == old.timeline && s.snapshot.at == old.at && s.snapshot.xmin == old.xmin && s.snapshot.xmax == old.xmax {
		s.snapshot = next
	}
}

// maxHidden is the maximum length of the list that hiddenBy returns.
const maxHidden = 1000

// hiddenBy returns the transactions that the replica may have shown, and that a snapshot of the
// primary does not show. The snapshot has the format of pg_current_snapshot, xmin:xmax:running,
// such as 10:20:10,14,15.
func (l *replicaSnapshot) hiddenBy(snapshot []byte) (xids []uint64) {
	_, rest := cutNumber(snapshot)
	xmax, running := cutNumber(rest)
	for len(running) > 0 && len(xids) < maxHidden {
		var xid uint64
		if xid, running = cutNumber(running); l.mayInclude(xid) {
			xids = append(xids, xid)
		}
	}
	for xid := xmax; xid < l.xmax && len(xids) < maxHidden; xid++ {
		if l.mayInclude(xid) {
			xids = append(xids, xid)
		}
	}
	return xids
}

// mayInclude reports whether the replica may have shown transaction xid, which is running on the
// primary.
func (l *replicaSnapshot) mayInclude(xid uint64) bool {
	return xid < l.xmax && xid != l.xmin && !slices.Contains(l.uncommitted, xid)
}

// cutNumber returns the number at the beginning of text, and the text after the next character.
func cutNumber(text []byte) (n uint64, rest []byte) {
	for i, digit := range text {
		if digit < '0' || digit > '9' {
			return n, text[i+1:]
		}
		n = 10*n + uint64(digit-'0')
	}
	return n, nil
}

// A primarySnapshot is the newest known snapshot of the primary. It comes with answers to probes
// and writes. If it already includes what a session has read, the session need not ask the
// primary.
type primarySnapshot struct {
	requested atomic.Bool // whether writes ask for the snapshot: a session has read on a replica since the last probe

	mu       sync.Mutex
	timeline wal.Timeline // guarded by mu; 0 if there is no snapshot
	text     []byte       // guarded by mu; as returned by pg_current_snapshot
}

// probed records the snapshot of a probe.
func (p *primarySnapshot) probed(timeline wal.Timeline, text []byte) {
	p.update(timeline, text)
	p.requested.Store(false)
}

// request makes writes ask for the snapshot until the next probe.
func (p *primarySnapshot) request() {
	if !p.requested.Load() {
		p.requested.Store(true)
	}
}

// update records a snapshot if it is newer. Many writes call it at the same time. So it does not
// wait for the lock: if the lock is taken, it ignores the snapshot.
func (p *primarySnapshot) update(timeline wal.Timeline, text []byte) {
	if len(text) == 0 || !p.mu.TryLock() {
		return
	}
	defer p.mu.Unlock()
	if timeline > p.timeline || timeline == p.timeline && xmaxOf(text) >= xmaxOf(p.text) {
		p.timeline, p.text = timeline, append(p.text[:0], text...)
	}
}

// xmaxOf returns the xmax of a snapshot.
func xmaxOf(snapshot []byte) uint64 {
	_, rest := cutNumber(snapshot)
	xmax, _ := cutNumber(rest)
	return xmax
}

// forget drops the snapshot. It is called for every new connection, because a crash ends all
// connections, and the server may reuse transaction IDs after it.
func (p *primarySnapshot) forget() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.timeline = 0
}

// includes reports whether the primary certainly shows everything in l.
func (p *primarySnapshot) includes(l *replicaSnapshot) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.timeline == l.timeline && len(l.hiddenBy(p.text)) == 0
}

// errHidden means that the primary does not show yet what the session has read on a replica.
var errHidden = errors.New("the primary does not show yet what the session has read on a replica, because the commit waits for a synchronous standby")

// mustCheckVisible reports whether the primary must prove, before it executes q, that it shows
// what the session has read on replicas.
func (c *Cluster) mustCheckVisible(q *query) bool {
	weakRead := !q.writes() && !q.writingTx && q.level.kind != levelSession && q.level.kind != levelStrong
	if q.session == &c.dbSession || weakRead || q.wish.node != "" || q.stmt.Count == 0 {
		return false
	}
	l := q.session.onReplica.load()
	if l.xmax == 0 {
		return false
	}
	// After a failover no check is needed: the new primary shows everything that it has replayed.
	if l.timeline < c.routes.Load().view.Timeline || c.primarySnapshot.includes(&l) {
		q.session.onReplica.replace(l, replicaSnapshot{})
		return false
	}
	return true
}

// checkVisible asks the primary for its snapshot, in an additional round trip. Only two kinds of
// statements need this: those that cannot be repeated, and those on a connection that the Conn keeps
// between statements. checkVisible returns errHidden if the primary does not show what the session has
// read.
func (r *run) checkVisible(ctx context.Context) error {
	call := r.dc.cluster.newCall(r.conn)
	call.Committed, call.Shown = true, true
	if err := exchange(ctx, r.conn); err != nil {
		return err
	}
	return r.isVisible(call)
}

// isVisible checks the snapshot in the answer to call. It returns errHidden if the primary does
// not show what the session has read.
func (r *run) isVisible(call *pool.Call) error {
	r.dc.cluster.primarySnapshot.update(call.CommitTimeline, call.Snapshot)
	session := r.q.session
	l := session.onReplica.load()
	if call.CommitTimeline <= l.timeline {
		if r.hiddenXIDs = l.hiddenBy(call.Snapshot); len(r.hiddenXIDs) > 0 {
			return errHidden
		}
	}
	session.onReplica.replace(l, replicaSnapshot{})
	return nil
}

// awaitVisible waits a moment before the next attempt, because the primary does not show yet what
// the session has read. It returns an error after failover_wait.
func (r *run) awaitVisible(ctx context.Context, t *tries) error {
	c := r.dc.cluster
	if c.excludeUncommitted(ctx, r.q.session, r.hiddenXIDs) {
		return nil
	}
	if t.hidden++; t.hidden <= shortPauses { // most commits become visible within a millisecond
		timer := time.NewTimer(shortPause << t.hidden)
		defer timer.Stop()
		select {
		case <-timer.C:
			return nil
		case <-ctx.Done():
		case <-c.ended.Done():
		}
	}
	return c.wait(ctx, t, c.routes.Load().replaced, unsent("", fmt.Errorf("%w: %w", ErrNoPrimary, errHidden)))
}

// The first pauses are 200 µs, 400 µs and so on.
const (
	shortPause  = 100 * time.Microsecond
	shortPauses = 5
)

// excludeUncommitted finds out which of xids the session cannot have seen, such as transactions
// that run for a long time. It asks a replica that has replayed everything that the session has
// seen. If a transaction has not committed there, the session has not seen it. excludeUncommitted
// returns true if this holds for all of xids.
func (c *Cluster) excludeUncommitted(ctx context.Context, session *Session, xids []uint64) bool {
	l := session.onReplica.load()
	for _, n := range c.routes.Load().current {
		conn, err := n.pool.Acquire(ctx, nil)
		if err != nil {
			continue
		}
		uncommitted, err := queryUncommitted(ctx, conn, l.at, xids)
		n.giveBack(conn, nil)
		if err != nil || uncommitted == nil {
			continue
		}
		next := l
		next.uncommitted = append(slices.Clip(l.uncommitted), uncommitted...)
		session.onReplica.replace(l, next)
		return len(uncommitted) == len(xids)
	}
	return false
}

// queryUncommitted returns those of xids that have not committed on the replica of conn. It returns nil
// if there are none, or if the replica has not replayed minLSN.
func queryUncommitted(ctx context.Context, conn *pool.Conn, minLSN wal.LSN, xids []uint64) (uncommitted []uint64, err error) {
	const query = `SELECT CASE WHEN pg_catalog.pg_is_in_recovery() AND pg_catalog.pg_last_wal_replay_lsn() >= $1::pg_catalog.pg_lsn THEN` +
		` (SELECT pg_catalog.string_agg(xid, ',') FROM pg_catalog.unnest(pg_catalog.string_to_array($2, ',')) xid` +
		` WHERE pg_catalog.pg_xact_status(xid::pg_catalog.xid8) <> 'committed') END`
	list := make([]string, len(xids))
	for i, xid := range xids {
		list[i] = strconv.FormatUint(xid, 10)
	}
	call := conn.NewCall()
	call.Main = pool.OneShot(query)
	if err := conn.Bind(call.Main, []any{minLSN.String(), strings.Join(list, ",")}, nil); err != nil {
		return nil, err
	}
	if err := conn.Send(ctx); err != nil {
		return nil, err
	}
	event, err := conn.Next(ctx)
	if err != nil || event != pool.EventRow {
		return nil, err
	}
	for text := slices.Clone(conn.Row()[0]); len(text) > 0; {
		var xid uint64
		xid, text = cutNumber(text)
		uncommitted = append(uncommitted, xid)
	}
	return uncommitted, conn.Drain(ctx)
}

// awaitVisibleHeld does the same as checkVisible and awaitVisible for a statement on a kept
// connection. It does nothing in an open transaction, whose isolation level determines what it
// sees.
func (r *run) awaitVisibleHeld(ctx context.Context) error {
	dc, t := r.dc, tries{}
	c := dc.cluster
	for dc.heldNode == c.routes.Load().primary && dc.held.TxStatus() == 'I' && c.mustCheckVisible(&r.q) {
		err := r.checkVisible(ctx)
		if errors.Is(err, errHidden) {
			err = r.awaitVisible(ctx, &t)
		} else if _, lost := errors.AsType[*pool.LostError](err); lost {
			return dc.loseSession(err)
		}
		if err != nil {
			if dc.tx != nil {
				dc.tx.failed = true // the transaction must not continue without its first statement
			}
			return unsent(dc.heldNode.name, interrupted(ctx, err))
		}
	}
	return nil
}
