package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/internal/standin"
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

// dropDelay removes the delay that an earlier configuration of the companion has set.
func (a *Agent) dropDelay(ctx context.Context) error {
	if a.cfg.ApplyDelay > 0 {
		return nil
	}
	if had, err := a.pg.Unconfigure(delaySetting); err != nil || !had || !a.pg.Running() {
		return err
	}
	return a.pg.Reload(ctx)
}

// delayLocked returns the delay of the server as a standby; "" if it has none.
func (a *Agent) delayLocked() string {
	if a.cfg.ApplyDelay > 0 {
		return delayText(a.cfg.ApplyDelay)
	}
	return a.facts.Delay
}

func (a *Agent) isDelayed() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.delayLocked() != ""
}

// errDelayed keeps a standby from being promoted without force.
var errDelayed = errors.New("its replay is delayed, so only helios failover --force promotes it")

// A standIn is what the agent knows about the WAL in the files of a delayed standby, which may be more
// than the server knows: see package standin. It is part of a process.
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

// standInInterval is the time between two checks whether a standby needs its stand-in.
const standInInterval = 200 * time.Millisecond

// standInForReceiver receives the WAL of a delayed standby while its walreceiver does not, until ctx ends.
func (a *Agent) standInForReceiver(ctx context.Context) {
	for wait.For(ctx, wait.Next(standInInterval)) == nil {
		a.mu.Lock()
		run := a.process.startedAt
		needed := a.needsStandInLocked(run)
		a.mu.Unlock()
		if !needed {
			continue
		}
		err := a.receiveFor(ctx, run)
		if errors.Is(err, errNoStandIn) || ctx.Err() != nil {
			continue
		}
		a.changeStandIn(run, func(s *standIn) {
			s.err = "its companion cannot store WAL for it: " + firstLine(err)
			if errors.Is(err, standin.ErrDisk) {
				s.end = wal.Position{}
			}
		})
		wait.For(ctx, reconcileInterval)
	}
}

// errNoStandIn means that the standby needs no stand-in, or may not get WAL at the moment.
var errNoStandIn = errors.New("agent: no stand-in for the walreceiver")

// needsStandInLocked reports whether the server is a delayed standby without a walreceiver, and is still
// the one that was started at the time run.
func (a *Agent) needsStandInLocked(run time.Duration) bool {
	p, f := &a.process, &a.facts
	return p.startedAt == run && p.known && !p.diverged && a.state == failover.ServerUp && f.Recovery && f.Delay != "" && !f.Receiver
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

// receiveFor finds the end of the standby's WAL, and continues it from this agent's relay. It always
// returns an error.
func (a *Agent) receiveFor(ctx context.Context, run time.Duration) error {
	a.mu.Lock()
	end, passed := a.process.standIn.end, a.facts.position().Compare(a.process.standIn.end) > 0
	a.mu.Unlock()
	if passed { // by a walreceiver, or the files were never read
		var err error
		if end, err = a.pg.ReceivedWAL(ctx); err != nil {
			return err
		}
		a.changeStandIn(run, func(s *standIn) { s.end = end })
	}
	if !a.mayStandIn(run) {
		return errNoStandIn
	}
	cfg, err := a.cfg.PeerConn(failover.Member{Name: a.cfg.Name, Companion: a.cfg.RelayAddr}, true)
	if err != nil {
		return err
	}
	cfg.RuntimeParams["application_name"] = a.cfg.Name
	client, err := replication.Connect(ctx, cfg)
	if err != nil {
		return err
	}
	return standin.Receiver{
		Dir:      a.files.dir(),
		Replayed: func() wal.LSN { a.mu.Lock(); defer a.mu.Unlock(); return a.facts.Replay },
		Change: func(ctx context.Context, end wal.Position, change func() error) error {
			return a.changeWAL(ctx, run, end, change)
		},
	}.Run(ctx, client, end)
}

// mayStandIn reports whether the standby needs its stand-in, and the relay has the WAL of the last
// primary that was ready. WAL of another timeline may never become part of the cluster's history.
func (a *Agent) mayStandIn(run time.Duration) bool {
	relayed, promised := a.relay.Replicator().Position(), a.promises.get()
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.needsStandInLocked(run) && a.assigned && relayed.Timeline == a.assignment.Timeline && promised.PrimaryEpoch < a.assignment.Epoch
}

// changeWAL changes the standby's pg_wal, so that it has WAL up to end. It waits for promotions, rewinds
// and clones, after which the change is not made.
func (a *Agent) changeWAL(ctx context.Context, run time.Duration, end wal.Position, change func() error) error {
	if err := a.lockServer(ctx); err != nil {
		return err
	}
	defer a.unlockServer()
	if !a.pg.Running() || !a.mayStandIn(run) {
		return errNoStandIn
	}
	if err := change(); err != nil {
		return err
	}
	a.changeStandIn(run, func(s *standIn) { *s = standIn{end: end} })
	return nil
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
	_, err := a.inRecovery(ctx)
	return err
}
