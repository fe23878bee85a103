package ledger

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/session"
	"github.com/heliosdb/helios/wal"
)

// global finds the position that reads with consistency=global must see. See "Global reads" in docs/internals/design.md.
type global struct {
	query nodes.SharedQuery[commits]
	noted atomic.Uint64                // grows with each commit of this process that may not have waited for its flush
	blind atomic.Bool                  // whether the user must not read the defaults of roles and databases
	last  atomic.Pointer[wal.Position] // the newest answer; nil before the first

	mu       sync.Mutex
	covered  uint64       // guarded by mu; the value of noted that inserted covers
	inserted wal.Position // guarded by mu; the highest answer that was an insert position; later flush positions may be before it
}

// commits is a position after all commits that a primary had acknowledged when it was asked.
type commits struct {
	primary *nodes.Node
	end     wal.Position
}

// AllCommits returns a position that covers every commit that was acknowledged to any program before the call.
// It is [Ledger.Commits] for a new ticket.
func (l *Ledger) AllCommits(ctx context.Context) (end wal.Position, callers int) {
	return l.Commits(ctx, l.AskForCommits())
}

// A Ticket stands for a query that was sent after the call of [Ledger.AskForCommits].
type Ticket struct{ answer *nodes.Pending[commits] }

// IsZero reports whether t stands for no query.
func (t Ticket) IsZero() bool { return t.answer == nil }

// AskForCommits begins the work of AllCommits, and does not wait.
func (l *Ledger) AskForCommits() Ticket { return Ticket{l.global.query.Join(l.nodes)} }

// LastAnswer returns the position of a recent query on a timeline; 0 if there is none.
func (l *Ledger) LastAnswer(on wal.Timeline) wal.LSN {
	if last := l.global.last.Load(); last != nil && last.Timeline == on {
		return last.LSN
	}
	return 0
}

// Trip returns the time of a round trip to the primary; 0 before the first query.
func (l *Ledger) Trip() time.Duration { return l.global.query.Trip() }

// Commits waits for the answer to a ticket. Concurrent calls share one query to the primary, and callers is their
// number. It is 0 if there is no answer, or if the node that has answered is not the primary any more.
func (l *Ledger) Commits(ctx context.Context, t Ticket) (end wal.Position, callers int) {
	c, callers, err := t.answer.Await(ctx)
	r := l.nodes.Routes()
	current := c.primary == r.Primary && c.end.Timeline == r.View.Timeline && !r.Guess
	if err != nil || !current {
		return wal.Position{}, 0
	}
	return c.end, callers
}

// CoveredByAllCommits reports whether a later call of AllCommits covers all that s has seen at an unknown position.
func CoveredByAllCommits(s *session.State) bool { return !s.HasOpenWrite() && !s.MayBeUnflushed() }

// askForCommits asks the primary for its flush position, or for its insert position if a commit may be after that.
func (l *Ledger) askForCommits(ctx context.Context) (commits, error) {
	g, n := &l.global, l.nodes.Routes().Primary
	if n == nil {
		return commits{}, fault.ErrNoPrimary
	}
	conn, err := n.Own(ctx)
	if err != nil {
		return commits{}, err
	}
	defer n.GiveBackOwn(conn) // after the last use of call, which belongs to the connection
	g.mu.Lock()
	noted := g.noted.Load()
	own := noted > g.covered
	g.mu.Unlock()
	call := n.NewCall(conn)
	call.Committed, call.CommitsNothing = true, true
	call.Relaxed = own || g.blind.Load() || l.cfg.HidesCommitMode
	call.OfOthers = !call.Relaxed
	if err = nodes.Exchange(ctx, conn); err != nil || call.CommitLSN == 0 {
		switch fault.ConnectCode(err) {
		case fault.CodeNotPrerequisite: // recovery is in progress
			n.Doubt(err)
		case fault.CodeDenied:
			g.blind.Store(true)
		default:
			n.Blame(err)
		}
		return commits{}, errors.Join(ErrUnknownPosition, err)
	}
	if !isProbed(l.nodes.View(), n, call) {
		n.Probe()
		return commits{}, ErrUnknownPosition
	}
	end := wal.Position{Timeline: call.CommitTimeline, LSN: call.CommitLSN}
	if end.Timeline != l.nodes.View().Timeline {
		l.nodes.ProbeAll()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.inserted.Timeline == end.Timeline {
		end.LSN = max(end.LSN, g.inserted.LSN)
	}
	if call.Inserted {
		g.inserted, g.covered = end, max(g.covered, noted)
	}
	g.last.Store(&end)
	return commits{n, end}, nil
}

// noteUnflushed makes the global reads of all handles see a commit on n that may not have waited for its flush.
func (l *Ledger) noteUnflushed(n *nodes.Node) {
	note := func(o *Ledger) { o.global.noted.Add(1) }
	note(l)
	l.allOtherHandles(n, note)
}
