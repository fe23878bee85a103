package agent

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// This file has the work that grows with the WAL since the last checkpoint: the search for its end, and
// recovery. Neither has a time limit. Reports say how far the work is, and whether it advances.

// errScanning has no numbers, because the leader logs each new text.
var errScanning = errors.New("its companion is reading its WAL, so its position is not known yet")

// A walScanner searches the end of the stopped server's WAL in the background. It is safe for concurrent use.
type walScanner struct {
	pg           *pgctl.Instance
	inBackground func(context.Context, func(context.Context))

	active atomic.Bool // a search has begun and not ended
}

// findEnd returns the end of the stopped server's WAL. If ctx ends first, the search continues, and a
// later call gets its result at once.
func (s *walScanner) findEnd(ctx context.Context) (wal.Position, error) {
	if !s.active.CompareAndSwap(false, true) {
		return wal.Position{}, errScanning
	}
	var end wal.Position
	done := make(chan error, 1)
	s.inBackground(ctx, func(ctx context.Context) {
		var err error
		end, err = s.pg.WALEnd(ctx)
		s.active.Store(false)
		done <- err
	})
	select {
	case err := <-done:
		return end, err
	case <-ctx.Done():
		return wal.Position{}, errScanning
	}
}

// A recovery is what is known about the recovery after a start or a crash. The zero value means none.
type recovery struct {
	pgctl.Progress

	active  bool
	movedAt time.Duration // when it last advanced; 0 if it has not
}

// replaysOwnWAL reports whether a standby admits sessions, but still replays the WAL that it had at its start. An election
// cannot count it before that ends.
func (n nodeState) replaysOwnWAL() bool {
	return n.process.known && n.facts.Replaying && n.facts.Delay == "" && !n.facts.Paused
}

// watchRecovery follows the recovery of the server until ctx ends.
func (ck *checks) watchRecovery(ctx context.Context) {
	var followed pgctl.Recovery
	var reached int64 // by earlier attempts; a recovery that fails again and again does not advance
	for wait.For(ctx, wait.Next(checkupInterval)) == nil {
		was, advanced := followed, false
		node, admitted := ck.host.current(), ck.latest().admission
		if serves := node.process.known && admitted.refusal == "" && !node.replaysOwnWAL(); serves || !admitted.mayRecover() {
			followed, reached = pgctl.Recovery{}, 0
		} else if advanced = ck.pg.FollowRecovery(ctx, &followed, ck.cfg.isReplica()); was.Startup != 0 && was.Startup != followed.Startup {
			reached = max(reached, was.Done+1)
		}
		ck.change(func(c *condition) (news bool) {
			c.recovery.Progress, c.recovery.active = followed.Progress, followed.Startup != 0
			if advanced && followed.Done >= reached {
				c.recovery.movedAt = ck.clock()
			}
			return false
		})
	}
}

const (
	// workPatience is how long work counts as advancing after its last sign of progress. One fsync may take long.
	workPatience = 30 * time.Second
	// workAftermath is that time for work that has ended. The leader needs it to learn of the result.
	workAftermath = 3 * time.Second
)

// addWork adds the progress of a scan or a recovery to a report.
func addWork(r *failover.Report, node nodeState, scan pgctl.Scan, rec recovery, now time.Duration) {
	if r.Postgres == failover.ServerUp && (r.Streaming || !node.replaysOwnWAL()) {
		return
	}
	add := func(what string, p pgctl.Progress, active bool, idle time.Duration) {
		r.Advances = r.Advances || idle < workAftermath || (active && idle < workPatience)
		if !active || r.Ahead {
			return
		}
		text := fmt.Sprintf("%s %d MB of at most %d MB of WAL", what, p.Done>>20, p.Most>>20)
		if idle >= workPatience {
			text += ", and does not advance"
		}
		r.Reason = strings.TrimPrefix(r.Reason+"; "+text, "; ")
	}
	if !scan.MovedAt.IsZero() {
		add("its companion has read", scan.Progress, scan.Active, time.Since(scan.MovedAt))
	}
	if rec.movedAt != 0 {
		add("its recovery has replayed", rec.Progress, rec.active, now-rec.movedAt)
	}
}
