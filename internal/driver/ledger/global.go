package ledger

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/session"
	"github.com/heliosdb/helios/wal"
)

// global finds the position that reads with consistency=global must see. See "Global reads" in docs/internals/design.md.
type global struct {
	question  nodes.SharedQuestion[commits]
	unflushed atomic.Bool // whether this process may have made a commit without its flush since the last question

	// Only the question uses the following fields.
	inserted wal.Position // the last answer that was an insert position; later flush positions may be before it
	blind    bool         // whether the user must not read the defaults of roles and databases
}

// commits is a position after all commits that a primary had acknowledged when it was asked.
type commits struct {
	primary *nodes.Node
	end     wal.Position
}

// AllCommits returns a position that covers every commit that was acknowledged to any program before the call.
// Concurrent calls share one question to the primary, and callers is their number. It is 0 if there is no
// answer, or if the node that has answered is not the primary any more.
func (l *Ledger) AllCommits(ctx context.Context) (end wal.Position, callers int) {
	c, callers, err := l.global.question.AnswerTogether(ctx, l.nodes)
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
	own := g.unflushed.Swap(false)
	call := n.NewCall(conn)
	call.Committed, call.CommitsNothing = true, true
	call.Relaxed = own || g.blind || l.cfg.HidesCommitMode
	call.OfOthers = !call.Relaxed
	if err = nodes.Exchange(ctx, conn); err != nil || call.CommitLSN == 0 {
		if own {
			g.unflushed.Store(true)
		}
		switch fault.ConnectCode(err) {
		case fault.CodeNotPrerequisite: // recovery is in progress
			n.Doubt(err)
		case fault.CodeDenied:
			g.blind = true
		default:
			n.Blame(err)
		}
		return commits{}, errors.Join(ErrUnknownPosition, err)
	}
	if !isProbed(l.nodes.View(), n, call) {
		if n.Probe(); own {
			g.unflushed.Store(true)
		}
		return commits{}, ErrUnknownPosition
	}
	end := wal.Position{Timeline: call.CommitTimeline, LSN: call.CommitLSN}
	if end.Timeline != l.nodes.View().Timeline {
		l.nodes.ProbeAll()
	}
	switch {
	case call.Inserted:
		g.inserted = end
	case g.inserted.Timeline == end.Timeline:
		end.LSN = max(end.LSN, g.inserted.LSN)
	}
	return commits{n, end}, nil
}

// noteUnflushed makes the global reads of all handles see a commit on n that may not have waited for its flush.
func (l *Ledger) noteUnflushed(n *nodes.Node) {
	note := func(o *Ledger) {
		if !o.global.unflushed.Load() {
			o.global.unflushed.Store(true)
		}
	}
	note(l)
	l.allRelatives(n, note)
}
