package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/wal"
)

// delaySetting delays the replay of a standby.
const delaySetting = "recovery_min_apply_delay"

// delayText returns a delay as PostgreSQL shows it; "" for 0.
func delayText(d time.Duration) string {
	for _, u := range []struct {
		size time.Duration
		name string
	}{{24 * time.Hour, "d"}, {time.Hour, "h"}, {time.Minute, "min"}, {time.Second, "s"}, {time.Millisecond, "ms"}} {
		if d > 0 && d%u.size == 0 {
			return fmt.Sprint(int64(d/u.size), u.name)
		}
	}
	return ""
}

// delay returns the delay of a server with these facts as a standby; "" if it has none.
func (c Config) delay(f facts) string {
	if c.ApplyDelay > 0 {
		return delayText(c.ApplyDelay)
	}
	return f.Delay
}

// errDelayed keeps a standby from being promoted without force.
var errDelayed = errors.New("its replay is delayed, so only helios failover --force promotes it")

// A standIn is what the agent knows about the WAL in the files of a delayed standby, which may be more
// than the server knows: see package walreceiver. It is part of a process.
type standIn struct {
	end wal.Position // end of the WAL in the files; zero if it is not known
	err string       // why the last attempt to receive WAL has failed; "" if it has not

	reread bool // the server was started for its promotion, and the files have not changed since
}

// extend adds the WAL in the files to the facts of a standby.
func (s standIn) extend(f facts) facts {
	if f.Recovery && s.end.Compare(f.position()) > 0 {
		f.Timeline, f.LSN, f.Unnoticed = s.end.Timeline, s.end.LSN, true
	}
	return f
}

func (a *Agent) standInState() standIn {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.process.standIn
}

// needsStandIn reports whether the server is a delayed standby without a walreceiver, and is still the one
// that was started at the time run.
func (n nodeState) needsStandIn(run time.Duration) bool {
	sameServer := n.process.startedAt == run
	healthy := n.process.known && !n.process.diverged && n.state == failover.ServerUp
	delayedStandby := n.facts.Recovery && n.facts.Delay != ""
	return sameServer && healthy && delayedStandby && !n.facts.Receiver
}

// changeStandIn changes the standIn of the server that was started at the time run.
func (a *Agent) changeStandIn(run time.Duration, change func(*standIn)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.process.startedAt == run {
		change(&a.process.standIn)
		a.facts = a.process.standIn.extend(a.facts)
	}
}

// rereadWAL restarts a delayed standby before its promotion, which would otherwise end before the WAL of
// the stand-in. The startup process keeps the page that it has read last, even if that was incomplete, and
// it looks for timelines only at its start and when streaming fails. During a promotion, the first invalid
// record ends the recovery (WaitForWALToBecomeAvailable in xlogrecovery.c).
func (a *Agent) rereadWAL(ctx context.Context, p failover.Promote) error {
	a.mu.Lock()
	f, done := a.facts, a.process.standIn.reread
	a.mu.Unlock()
	if done || (f.Delay == "" && !f.Unnoticed) {
		return nil
	}
	a.log.InfoContext(ctx, "restarting the delayed replica, so that its promotion includes all of its WAL", "at", f.position())
	if err := a.pg.Stop(ctx, pgctl.Fast); err != nil {
		return err
	}
	if err := a.startForPromotion(ctx, p); err != nil {
		return err
	}
	a.mu.Lock()
	a.process.standIn.reread = true // the order is repeated if the replay takes long
	a.mu.Unlock()
	if err := a.promoteClosed(ctx, p, f.Timeline); err != nil {
		return err
	}
	recovery, err := a.inRecovery(ctx)
	if err == nil && !recovery {
		a.checkpointLater(ctx)
	}
	return err
}

// promoteClosed requests the promotion of a standby that admits no session after its start. If a transaction with more
// than 64 subtransactions was open at its last restartpoint, only a later snapshot in the WAL opens it
// (hot-standby.html). That record lies behind a delayed commit, or was never written. The request ends the
// delay (recoveryApplyDelay in xlogrecovery.c), and the end of the recovery opens the server.
func (a *Agent) promoteClosed(ctx context.Context, p failover.Promote, own wal.Timeline) error {
	if p.Until != (wal.Position{}) { // it must fetch WAL first, which needs a session
		return nil
	}
	if closed, err := a.pg.AwaitReplay(ctx); err != nil || !closed {
		return err
	}
	if err := a.requireMarks(p.Marks); err != nil {
		return err
	}
	if err := a.archiveWait.skipTimelines(ctx, a.checks, p, own); err != nil {
		return err
	}
	a.log.InfoContext(ctx, "the delayed replica admits no session: promoting it without one")
	return a.pg.SignalPromotion(ctx)
}
