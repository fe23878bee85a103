package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
	"github.com/heliosdb/helios/wal/relay"
)

// prepareLimit is the time limit for a standby to show that it can take over.
const prepareLimit = time.Second

// Prepare gets a node ready for a switchover while the primary still takes writes. On the primary
// it runs a checkpoint, so that the shutdown has little left to write. On a standby it checks that
// the server answers, and that nothing speaks against it as the primary.
func (a *Agent) Prepare(ctx context.Context) error {
	if a.gate.primaryEpoch() != 0 {
		if err := errors.Join(a.checks.checkRestart(ctx), a.checks.checkReturn(ctx)); err != nil {
			return err
		}
		_ = a.probeConn.do(ctx, func(conn *pgx.Conn) error { return a.slots.recount(ctx, conn) }) // it marks new slots, as the next survey would
		defer a.slots.logical.beginSwitchover(ctx)
		return checkpoint(ctx, a.pg)
	}
	if err := a.slots.logical.awaitCopies(ctx, a.actionConn); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, prepareLimit, fmt.Errorf("PostgreSQL has not answered within %v", prepareLimit))
	defer cancel()
	if err := a.lockServer(ctx); err != nil {
		return err
	}
	defer a.unlockServer()
	return a.checkTakeover(ctx)
}

// stopBudget is how long a stop may take if no stop_budget is known.
const stopBudget = 5 * time.Second

// Stop shuts the primary down for a switchover in epoch, and returns the end of its WAL. The gate
// still confirms what the server writes while it stops, as long as the lease is valid. Stop returns
// when the server has written its last record and the standbys have it, or after a time limit. The
// server may need a little longer to end.
//
// After the time limit the server is stopped immediately, which empties its unlogged tables
// (ResetUnloggedRelations in reinit.c). So a primary that is to keep its role gets much more time.
func (a *Agent) Stop(ctx context.Context, epoch failover.Epoch) failover.Stopped {
	done := failover.Stopped{Epoch: epoch}
	limit, stays := a.cfg.stopLimit(), a.staysPrimary(ctx, epoch)
	if stays {
		limit += failover.PrepareBudget
	}
	limited, cancel := context.WithTimeoutCause(ctx, limit, errStopTooSlow)
	defer cancel()
	at, err := a.stop(limited, epoch, stays)
	if err == nil && !stays {
		err = a.slots.logical.checkNewSlots(epoch)
	}
	if err != nil {
		done.Err = err.Error()
		return done
	}
	done.Position = at
	return done
}

var errStopTooSlow = errors.New("it took too long, so PostgreSQL was stopped immediately")

// logLag is how long a stop waits for its order to appear in this companion's copy of the log.
const logLag = 250 * time.Millisecond

// staysPrimary reports whether the stop in epoch is for a restart in place or for a major upgrade.
func (a *Agent) staysPrimary(ctx context.Context, epoch failover.Epoch) bool {
	if upgrades := a.current().assignment.Upgrade.Offline(); upgrades || a.cfg.State == nil {
		return upgrades
	}
	ctx, cancel := context.WithTimeout(ctx, logLag)
	defer cancel()
	var s *failover.State
	wait.Until(ctx, drainPoll, func() (bool, error) {
		s = a.cfg.State()
		return s.Switchover != nil || s.Epoch >= epoch, nil
	})
	return s != nil && s.Switchover != nil && s.Switchover.To == a.cfg.Name
}

// stopLimit returns how long a stop may take. It is less than stop_budget: when stop_budget has
// passed, the leader elects the same primary again, and the server must have ended before.
func (c Config) stopLimit() time.Duration {
	budget := stopBudget
	if c.State != nil {
		budget = cmp.Or(c.State().Settings.StopBudget, budget)
	}
	return budget * 4 / 5
}

func (a *Agent) stop(ctx context.Context, epoch failover.Epoch, stays bool) (wal.Position, error) {
	if newest := a.promises.get().newest(); epoch < newest {
		return wal.Position{}, fmt.Errorf("agent: epoch %d is already known, and %d is older", newest, epoch)
	}
	if err := a.lockServer(ctx); err != nil {
		return wal.Position{}, err
	}
	if err := a.promises.change(func(p *promise) { p.Epoch = max(p.Epoch, epoch) }); err != nil {
		a.unlockServer()
		return wal.Position{}, err
	}
	a.mu.Lock()
	a.stoppedEpoch = epoch
	a.mu.Unlock()
	a.gate.closeBefore(epoch)
	a.gate.setStopping(true)
	a.relay.Release()
	at, err := a.stopWriting(ctx, "a switchover", stays)
	if err != nil {
		if errors.Is(context.Cause(ctx), errStopTooSlow) {
			err = errors.Join(err, a.pg.HardStop(context.WithoutCancel(ctx), endGrace))
		}
		a.gate.setStopping(false)
		a.unlockServer()
		return wal.Position{}, err
	}
	a.inBackground(ctx, a.finishStop)
	return at, nil
}

// stopWriting drains the server and begins its shutdown. It returns the end of the WAL when the
// standbys have it. purpose is for operators.
func (a *Agent) stopWriting(ctx context.Context, purpose string, stays bool) (wal.Position, error) {
	began := a.clock()
	if !a.pg.Running() { // an earlier call has stopped it
		return a.pg.FastStop(ctx)
	}
	a.drainer.drain(ctx)
	if stays && a.HasUnlogged() {
		if err := a.endSessions(ctx); err != nil {
			return wal.Position{}, err
		}
	}
	drained := a.clock()
	walsenders := a.drainer.otherWalsenders(ctx)
	a.drainer.endReaders(ctx) //nolint:errcheck // the server may be stopping already
	at, err := a.pg.StopWriting(ctx, walsenders)
	if err != nil {
		return at, err
	}
	stopped := a.clock()
	a.gate.setFinished(true)
	a.noteStopped("it was stopped for " + purpose)
	a.relay.Release()
	awaitRelayed(ctx, a.relay, at.LSN)
	a.deliver(ctx, at.LSN)
	a.log.InfoContext(ctx, "stopped the server", "for", purpose, "epoch", a.promises.get().newest(), "at", at,
		"drained", (drained - began).Round(time.Millisecond), "took", (stopped - drained).Round(time.Millisecond), "delivered", (a.clock() - stopped).Round(time.Millisecond))
	return at, nil
}

const (
	// endSessionsSQL ends all other sessions, and returns their process IDs.
	endSessionsSQL = `SELECT coalesce(array_agg(pid) FILTER (WHERE pg_terminate_backend(pid)), '{}') FROM pg_stat_activity
 WHERE backend_type IN ('client backend', 'parallel worker', 'autovacuum worker') AND pid <> pg_backend_pid()`
	// remainingSQL returns those of the process IDs $1 that still exist.
	remainingSQL = `SELECT coalesce(array_agg(pid), '{}') FROM pg_stat_activity WHERE pid = ANY ($1)`
)

// endSessions ends the sessions that a shutdown would wait for. It returns an error if one of them does not
// end within the limit of a switchover. The server can then continue, which it cannot once its shutdown has begun.
func (a *Agent) endSessions(ctx context.Context) error {
	conn, err := a.pg.ConnectSafely(ctx)
	if err != nil {
		return nil // the server may be stopping already
	}
	defer conn.Close(ctx) //nolint:errcheck // nothing was written
	var left []int32
	if err := conn.QueryRow(ctx, endSessionsSQL).Scan(&left); err != nil {
		return err
	}
	limit := a.clock() + a.cfg.stopLimit()
	return wait.Until(ctx, drainPoll, func() (bool, error) {
		if err := conn.QueryRow(ctx, remainingSQL, left).Scan(&left); err != nil || len(left) == 0 || a.clock() < limit {
			return len(left) == 0, err
		}
		return false, fmt.Errorf("the processes %v did not end within %v, and an immediate shutdown would empty the unlogged tables; "+
			"end those processes, or raise stop_budget", left, a.cfg.stopLimit())
	})
}

// noteStopped records that the server takes no more connections. Otherwise the leader would see a
// second primary until the server has ended.
func (a *Agent) noteStopped(why string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.state, a.reason, a.declinesLease = failover.ServerDown, why, true
	a.notifyLeaderLocked()
}

// endGrace is how long a server that has written its last record may wait for its archiver, and for
// clients that receive WAL.
const endGrace = 500 * time.Millisecond

// finishStop ends a server that has written its last record. It then releases the lock on the
// server, so that the server can become a standby.
func (a *Agent) finishStop(ctx context.Context) {
	defer a.unlockServer()
	defer a.gate.setStopping(false)
	defer a.gate.setFinished(false)
	a.drainer.permitWrites(ctx)
	if !awaitEnd(ctx, a.pg, endGrace) {
		a.endStopped(ctx)
	}
	a.lease.GiveBack(a.clock())
}

// awaitEnd waits until the server or ctx has ended. It returns false after the time limit.
func awaitEnd(ctx context.Context, pg *pgctl.Instance, limit time.Duration) bool {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-pg.Done():
	case <-ctx.Done():
	case <-timer.C:
		return false
	}
	return true
}

// fileGrace is how long the archiver of a stopping server may take to finish its file. If
// archive_command is killed, a part of the file may stay in the archive.
const fileGrace = 3 * time.Second

// endStopped ends a server that has written its last record, and still waits for its archiver or for
// clients.
func (a *Agent) endStopped(ctx context.Context) {
	if !a.pg.WAL().HasUnarchived() || a.pg.EndHelpers() != nil || !awaitEnd(ctx, a.pg, fileGrace) {
		a.log.InfoContext(ctx, "the server has written all WAL, but still waits for its archiver or for clients: stopping it immediately")
		if err := a.pg.HardStop(ctx, time.Second); err != nil {
			a.log.WarnContext(ctx, "could not end PostgreSQL after a switchover", "error", err)
		}
	}
}

// awaitRelayed waits until the relay has the last WAL of the stopping server. Once the server has
// ended, the next primary can fetch this WAL only from the relay.
func awaitRelayed(ctx context.Context, r *relay.Relay, at wal.LSN) {
	wait.Until(ctx, 2*time.Millisecond, func() (bool, error) {
		s := r.Status()
		return s.Head >= at || !s.Connected, nil
	})
}

// deliverBudget is the time limit for the standbys to flush the last WAL of a stopped primary. The
// switchover does not wait longer for a slow or frozen standby, which fetches this WAL later.
const deliverBudget = 300 * time.Millisecond

// deliver waits until every streaming standby has flushed all WAL up to a position, but at most for
// deliverBudget.
func (a *Agent) deliver(ctx context.Context, at wal.LSN) {
	ctx, cancel := context.WithTimeout(ctx, deliverBudget)
	defer cancel()
	wait.Until(ctx, 2*time.Millisecond, func() (bool, error) { return delivered(a.relay, at), nil })
}

func delivered(r *relay.Relay, at wal.LSN) bool {
	m := r.Replicator().Metrics()
	if m.Head < at {
		return false
	}
	for _, s := range m.Subscribers {
		if s.Name != relayName && s.Timeline != 0 && s.Confirmed.Flush < at {
			return false
		}
	}
	return true
}

// checkTakeover returns an error if a standby must not take over in a switchover.
func (a *Agent) checkTakeover(ctx context.Context) error {
	if err := a.readServer(ctx); err != nil {
		return err
	}
	a.checks.readConfigErrors(ctx)
	a.mu.Lock()
	defer a.mu.Unlock()
	c := a.checks.latest()
	return errorOf(cmp.Or(c.admission.problem(), c.unfit(a.cfg.delay(a.facts))))
}
