package ledger

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/session"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// Reasons why Required has no position.
var (
	// ErrUnknownPosition means that the position of one of the session's writes is unknown, see [Ledger.Locate].
	ErrUnknownPosition = errors.New("the position of the session's last write is not known yet")
	// ErrNewerTimeline means that even the known primary may not have what the session has seen.
	ErrNewerTimeline = errors.New("the session has seen a newer timeline than any known node")

	errNoPosition    = fault.Unsent("", fmt.Errorf("%w: %w", fault.ErrNoReplica, ErrUnknownPosition))
	errNoSwitchPoint = fault.Unsent("", fmt.Errorf("%w: the switch point of the newest timeline is not known", fault.ErrNoReplica))
)

// A Reader is a statement that must see the writes of its session.
type Reader struct {
	Stmt       *router.Statement
	Session    *session.State
	OwnSession bool // whether Session belongs to the application
	Alone      bool // false for the first statement of a transaction, whose later ones may read any table
	Located    bool // whether Locate has succeeded for this statement; writes after that do not count
}

// Required returns the position that a replica must have replayed for a read. The error wraps
// fault.ErrNoReplica if the primary can answer the read.
func (l *Ledger) Required(r *nodes.Routes, read Reader) (wal.LSN, error) {
	s := read.Session
	if s == &l.shared {
		if err := l.lostPending(r.View); err != nil {
			return 0, err
		}
	}
	hasPrimary := r.Primary != nil || r.ReadablePrimary != nil
	if !l.followsCluster(r.View) || (hasPrimary && s.HasOpenRead()) {
		return 0, errNoPosition
	}
	enough, unlocated := l.affecting(r.View, read)
	var all wal.LSN
	switch {
	case !unlocated || read.Located:
	case hasPrimary:
		return 0, errNoPosition
	case s.MustLocate() || (s == &l.shared && l.otherHandlesArePending()):
		if all = l.lossCheck.allWrites(r.View); all == 0 {
			return 0, errNoPosition
		}
	}
	if s.Ahead(r.View) {
		l.nodes.ProbeAll()
		return 0, fault.Unsent("", fmt.Errorf("%w: %w", fault.ErrNoPrimary, ErrNewerTimeline))
	}
	if l.awaitsLossCheck(r.View, s) {
		return 0, errLossUndecided
	}
	lsn, kept, loss := s.RequiredLSN(r.View)
	switch {
	case kept == wal.Undecided:
		return 0, errNoSwitchPoint
	case kept == wal.Lost && (read.OwnSession || !loss.OnlyRead()) && !l.lossCheck.excuses(r.View, s, loss):
		// The shared session reports only the loss of its own writes: the others are those of other
		// programs, or other handles report them.
		return 0, l.report(loss)
	}
	if l.nodes.Unseen() {
		all = max(all, l.start.KeptLSN(r.View))
	}
	return max(min(lsn, enough), all, l.nodes.Floor(), l.baseline.KeptLSN(r.View), l.catalog.MinLSN(r.View, read.Stmt)), nil
}

// affecting returns an upper bound of the writes that can affect a read, and whether some have an unknown position.
func (l *Ledger) affecting(view *topology.View, read Reader) (enough wal.LSN, unlocated bool) {
	f := &read.Stmt.Footprint
	if read.OwnSession || !read.Alone || !l.trustsTables(read.Stmt) {
		return math.MaxUint64, read.Session.HasUnlocated()
	}
	enough, unlocated = read.Session.Affecting(f.Reads)
	switch {
	case unlocated && !read.Located:
		return math.MaxUint64, true
	case f.Derived:
		return max(enough, l.catalog.Position(view)), unlocated
	default:
		return enough, unlocated
	}
}

// Lost returns ErrWriteLost, once, if a failover has lost something that a session of the application
// has seen.
func (l *Ledger) Lost(view *topology.View, s *session.State) error {
	if l.awaitsLossCheck(view, s) {
		return errLossUndecided
	}
	if _, kept, loss := s.RequiredLSN(view); kept == wal.Lost && !l.lossCheck.excuses(view, s, loss) {
		return l.report(loss)
	}
	return nil
}

// awaitsLossCheck reports whether s would report a loss that the next bulletin or probe may disprove.
func (l *Ledger) awaitsLossCheck(view *topology.View, s *session.State) bool {
	if s.AwaitsReplica(view) && l.lossCheck.mayWait(view) {
		l.nodes.ProbeAll()
		return true
	}
	if !l.lossCheck.isDue(view) {
		return false
	}
	t := s.Token()
	return view.History.Holds(wal.Position{Timeline: t.Timeline, LSN: t.LSN}, view.Timeline) == wal.Lost
}

func (l *Ledger) report(loss *session.Loss) error {
	l.lost.Add(1)
	return fault.Unsent("", loss.Err())
}

// LocateOnPrimary is for a read on the primary. It returns the number of the session's newest write with
// an unknown position if the read is to ask for that position, and otherwise 0.
func (l *Ledger) LocateOnPrimary(s *session.State) uint64 {
	if s.HasUnlocated() && l.asksPosition(s, askInterval) {
		return s.Cover()
	}
	return 0
}

// Locate finds out the positions of all writes of the session so far, and reports whether it has
// succeeded. It fails while the application reads results whose position is not known yet.
func (l *Ledger) Locate(ctx context.Context, s *session.State, turn time.Duration) bool {
	return !s.HasOpenWrite() && !s.HasOpenRead() && l.followsCluster(l.nodes.View()) && l.learnPosition(ctx, s, turn) == nil
}

// learnPosition is for a session with writes whose positions are unknown. It asks the primary for a
// position that covers these writes. If several callers need the position of the shared session at
// the same time, one of them asks. The others wait for the answer, but not longer than the duration
// in turn.
func (l *Ledger) learnPosition(ctx context.Context, s *session.State, turn time.Duration) error {
	wanted := s.Cover()
	if s == &l.shared {
		defer l.awaitTurn(ctx, turn)()
	}
	if s.LocatedUpTo() >= wanted {
		return nil // the query of another caller has covered these writes
	}
	return l.askForPosition(ctx, s)
}

// LongestTurn limits how long a read without catch_up waits while another caller asks for the
// position.
const LongestTurn = 50 * time.Millisecond

// awaitTurn waits until no other caller is asking for the position of the shared session. The caller
// may then ask, and must call end after that. awaitTurn waits for limit at most, because the
// connection of the other caller may hang.
func (l *Ledger) awaitTurn(ctx context.Context, limit time.Duration) (end func()) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case l.asking <- struct{}{}:
		return func() { <-l.asking }
	case <-timer.C:
	case <-ctx.Done():
	}
	return func() {}
}

// askForPosition does the work of learnPosition() for one caller.
func (l *Ledger) askForPosition(ctx context.Context, s *session.State) error {
	r := l.nodes.Awake(ctx)
	n := cmp.Or(r.Primary, r.ReadablePrimary)
	if n == nil {
		return ErrUnknownPosition
	}
	conn, err := n.Own(ctx)
	if err != nil {
		return err
	}
	defer n.GiveBackOwn(conn) // after the last use of call, which belongs to the connection
	asked := l.Stamp()
	count := s.Cover()
	watchdog := n.Watch(conn)
	call := n.NewCall(conn)
	call.Committed, call.Relaxed = true, s.MayBeUnflushed()
	err = nodes.Exchange(ctx, conn)
	watchdog.End()
	if err != nil || call.CommitLSN == 0 {
		return ErrUnknownPosition
	}
	if err := l.Located(n, s, call, count, asked); err != nil {
		return err
	}
	if s.LocatedUpTo() < count {
		return ErrUnknownPosition // the answer came from another timeline than that of the cluster, or from an unknown server
	}
	return nil
}
