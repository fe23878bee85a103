package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// Promote makes the server the primary of an epoch. It promotes a standby, starts a stopped
// primary, and lets a running primary continue. It returns when the server takes writes. The writes
// are acknowledged only when the commit gate is connected and has a lease.
func (a *Agent) Promote(ctx context.Context, p failover.Promote) failover.Promoted {
	done := failover.Promoted{Epoch: p.Epoch}
	began := a.clock()
	took, err := a.promote(ctx, p)
	if err != nil {
		if ctx.Err() == nil { // during a long replay, the leader ends each request after a while, and has sent the next one
			a.log.ErrorContext(ctx, "promotion failed", "epoch", p.Epoch, "error", err)
		}
		done.Err, done.Lacks = oneLine(err.Error()), errors.Is(err, errLacks)
		return done
	}
	done.Timeline, done.SwitchLSN = took.Timeline, took.SwitchLSN
	a.log.InfoContext(ctx, "the server is now the primary", "epoch", p.Epoch, "timeline", took.Timeline, "began", took.SwitchLSN,
		"took", (a.clock() - began).Round(time.Millisecond))
	return done
}

func (a *Agent) promote(ctx context.Context, p failover.Promote) (pgctl.Promotion, error) {
	if err := a.lockServer(ctx); err != nil {
		return pgctl.Promotion{}, err
	}
	defer a.unlockServer()
	if err := a.promisePrimary(p.Epoch); err != nil {
		return pgctl.Promotion{}, err
	}
	if err := errors.Join(a.pg.Conf().SetArchiveNeeded(false), a.startForPromotion(ctx, p)); err != nil {
		return pgctl.Promotion{}, err
	}
	recovery, err := a.inRecovery(ctx)
	if err != nil {
		return pgctl.Promotion{}, err
	}
	if recovery {
		if err := a.rereadWAL(ctx, p); err != nil {
			return pgctl.Promotion{}, err
		}
		defer a.unblockReplay(ctx)()
		if err := a.prepareStandby(ctx, p); err != nil {
			return pgctl.Promotion{}, err
		}
	}
	if err := a.settings.ensureGate(ctx); err != nil {
		return pgctl.Promotion{}, err
	}
	// Connect the commit gate now, so that the first commits after the promotion need not wait for
	// it.
	if err := a.source.sourceLocal(p.Epoch); err != nil {
		return pgctl.Promotion{}, err
	}
	var took pgctl.Promotion
	err = a.actionConn.do(ctx, func(conn *pgx.Conn) (err error) {
		took, err = a.pg.TakeOver(ctx, conn)
		return err
	})
	if err != nil {
		return took, err
	}
	if recovery {
		a.slots.logical.promoted(ctx, p.Epoch, took.SwitchLSN)
	}
	if err := a.readServer(ctx); err != nil {
		return took, err
	}
	a.mu.Lock()
	a.upstream.conninfo = "" // a primary has none
	a.standing.served, a.standing.ahead = a.standing.served || recovery, ""
	a.mu.Unlock()
	a.awaitGate(ctx, took.Timeline)
	a.settings.awaitConfirmed(ctx)
	if !took.Already {
		a.checkpointLater(ctx)
	}
	return took, nil
}

// startForPromotion starts the server if it does not run. Unless the server is going to fetch WAL, it
// must have all marks before it can write anything.
func (a *Agent) startForPromotion(ctx context.Context, p failover.Promote) error {
	if !a.cfg.isReplica() && p.Until == (wal.Position{}) {
		if err := a.requireMarks(p.Marks); err != nil {
			return err
		}
	}
	if a.pg.Running() {
		return nil
	}
	if err := a.prepareStandbyStart(ctx, p); err != nil {
		return err
	}
	return a.start(ctx)
}

// prepareStandby gets a running standby ready for its promotion: it has all WAL that the election
// requires, and will choose a timeline number that the cluster has not used.
func (a *Agent) prepareStandby(ctx context.Context, p failover.Promote) error {
	if err := a.gateError(ctx); err != nil {
		return err
	}
	if err := a.awaitWAL(ctx, p); err != nil {
		return err
	}
	if err := a.requireMarks(p.Marks); err != nil {
		return err
	}
	if err := a.awaitArchive(ctx, p); err != nil {
		return err
	}
	if err := a.actionConn.do(ctx, func(conn *pgx.Conn) error { return a.archive.BeforePromotion(ctx, conn) }); err != nil {
		a.log.WarnContext(ctx, "could not check the WAL archive", "error", err)
	}
	if err := a.actionConn.do(ctx, func(conn *pgx.Conn) error { return a.slots.logical.beforePromotion(ctx, conn, p.Epoch) }); err != nil {
		a.log.WarnContext(ctx, "logical replication slots could not be prepared for a failover", "error", err)
	}
	a.mu.Lock()
	own := max(a.facts.Timeline, p.Until.Timeline)
	a.mu.Unlock()
	return a.archiveWait.skipTimelines(ctx, a.checks, p, own)
}

// prepareStandbyStart makes a stopped server start as a standby, so that it can be promoted. A
// crash during a promotion can leave a server without standby.signal that has not begun its new
// timeline. Such a server would start as a primary on the old primary's timeline, and write other
// WAL there.
func (a *Agent) prepareStandbyStart(ctx context.Context, p failover.Promote) error {
	if running, err := a.pg.Adopt(ctx); err != nil || running {
		return err
	}
	lastReadyPrimary := p.Ruler
	switch {
	case a.cfg.isReplica():
		return a.forgetPrimary(ctx) // primary_conninfo may name a primary whose epoch is closed
	case p.Forced && lastReadyPrimary == a.cfg.Name: // it may have lost WAL, and must not write other WAL in its place
		return a.forgetPrimary(ctx)
	case lastReadyPrimary == a.cfg.Name || lastReadyPrimary == "":
		return nil
	}
	c, err := a.pg.ControlData(ctx)
	if err != nil || c.Reached() > p.Timeline { // if err is nil, the server has already begun its new timeline
		return err
	}
	a.log.InfoContext(ctx, "the server crashed during its promotion: starting it as a replica first", "timeline", p.Timeline)
	return a.forgetPrimary(ctx)
}

// inRecovery reports whether the running server is a standby. It waits until the server answers.
func (a *Agent) inRecovery(ctx context.Context) (bool, error) {
	if err := a.readServer(ctx); err != nil {
		if err := a.pg.AwaitReady(ctx); err != nil {
			return false, err
		}
		if err := a.readServer(ctx); err != nil {
			return false, err
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.facts.Recovery, nil
}

// promisePrimary promises that this node is the primary of epoch, unless a newer epoch is known.
func (a *Agent) promisePrimary(epoch failover.Epoch) error {
	a.source.hold()
	defer a.source.release()
	if newest := a.promises.get().newest(); epoch < newest {
		return fmt.Errorf("agent: epoch %d is already known, and %d is older", newest, epoch)
	}
	err := a.promises.change(func(p *promise) {
		p.Sealed, p.Epoch, p.PrimaryEpoch, p.WALEpoch, p.Primary = epoch, max(p.Epoch, epoch), epoch, max(p.WALEpoch, epoch), a.cfg.Name
	})
	if err != nil {
		return err
	}
	a.gate.setEpoch(epoch)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.stepDown.refusesWrites = false
	notify(a.ordersChanged)
	if a.assignment.Epoch == epoch && a.assignment.Primary.Name == a.cfg.Name {
		a.gate.setSyncSet(epoch, a.assignment.Gate)
	}
	if a.pg.Running() && a.state == failover.ServerUp {
		a.declinesLease = false
	}
	a.notifyLeaderLocked() // the lease can be requested meanwhile
	return nil
}

// gateWait is how long a promotion waits for the commit gate. Commits wait until it is connected.
const gateWait = time.Second

// awaitGate waits until the relay receives WAL of the new timeline from the local server.
func (a *Agent) awaitGate(ctx context.Context, t wal.Timeline) {
	ctx, cancel := context.WithTimeout(ctx, gateWait)
	defer cancel()
	err := wait.Until(ctx, time.Millisecond, func() (bool, error) {
		s := a.relay.Status()
		return s.Connected && s.Timeline >= t, nil
	})
	if err != nil {
		a.log.WarnContext(ctx, "the commit gate is not connected yet: commits wait for it", "error", a.relay.Status().Error)
	}
}

// checkpointLater runs a checkpoint in the background. It writes the new timeline into the control
// file, where pg_rewind of PostgreSQL 15 and older looks for it.
func (a *Agent) checkpointLater(ctx context.Context) {
	a.inBackground(ctx, func(ctx context.Context) {
		if err := checkpoint(ctx, a.pg); err != nil && ctx.Err() == nil {
			a.log.WarnContext(ctx, "the checkpoint after the promotion failed", "error", err)
		}
	})
}

// checkpoint has no time limit of its own, because its work grows with shared_buffers.
func checkpoint(ctx context.Context, pg *pgctl.Instance) error {
	conn, err := pg.ConnectSafely(ctx)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // the checkpoint is done
	_, err = conn.Exec(ctx, "CHECKPOINT")
	return err
}
