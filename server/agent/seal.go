package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
	"github.com/heliosdb/helios/wal/relay"
)

// sealWait is how long a seal waits for the local standby to flush the WAL that the relay holds for it. The
// answer must arrive within seal_budget. It names the rest as buffered WAL.
const sealWait = 100 * time.Millisecond

// sealBudget limits all queries to the server for a seal. The search for the end of a stopped server's WAL continues after it.
const sealBudget = time.Second

// Seal promises that this node takes no more WAL of epochs before the given one, and returns the
// server's WAL position. The promise is on disk before Seal returns.
func (a *Agent) Seal(ctx context.Context, epoch failover.Epoch) failover.SealAnswer {
	answer := failover.SealAnswer{Epoch: epoch, Node: a.cfg.Name, Sealed: failover.Sealed{Node: a.cfg.Name}}
	if err := a.promiseEpoch(epoch); err != nil {
		answer.Err = oneLine(err.Error())
		return answer
	}
	answer.Sealed.Reign = a.promises.get().WALEpoch
	answer.SystemID = a.Picture().SystemID // before the position, because an upgrade may exchange the data
	ctx, cancel := context.WithTimeoutCause(ctx, sealBudget, fmt.Errorf("no answer within %v", sealBudget))
	defer cancel()
	if err := a.readPosition(ctx, &answer.Sealed); err != nil {
		answer.Sealed.Err = oneLine(err.Error())
	}
	if err := a.promises.checkCaughtUp(answer.Sealed.Position); err != nil {
		answer.Sealed.Position, answer.Sealed.ReplayLSN, answer.Sealed.Err = wal.Position{}, 0, oneLine(err.Error())
	}
	answer.Sealed.Began = a.files.began(answer.Sealed.Position.Timeline)
	at := a.relay.Replicator().Position()
	answer.Sealed.Relayed = at.Timeline == answer.Sealed.Position.Timeline && at.LSN >= answer.Sealed.Position.LSN
	if !a.promises.get().ForeignWAL {
		answer.Sealed.Buffered = bufferedWAL(a.relay, a.current(), answer.Sealed.Position)
	}
	a.forgetOldPrimary(ctx)
	return answer
}

// promiseEpoch closes all epochs before the given one. It fails if the node knows a newer epoch.
func (a *Agent) promiseEpoch(epoch failover.Epoch) error {
	if err := a.reads.checkDisks(); err != nil { // an earlier call may still hold the source
		return err
	}
	a.source.hold()
	defer a.source.release()
	newest := a.promises.get().newest()
	if epoch < newest {
		return fmt.Errorf("agent: epoch %d is already known, and %d is older", newest, epoch)
	}
	sealed := a.promises.get().Sealed
	if err := a.promises.change(func(p *promise) { p.Sealed = epoch }); err != nil {
		return err
	}
	a.gate.closeBefore(epoch)
	if a.gate.primaryEpoch() < epoch {
		a.lease.GiveBack(a.clock())
	}
	if sealed == epoch { // WAL that was received since then is of this epoch
		return nil
	}
	return a.source.setRouteLocked(route{})
}

// readPosition reads the server's WAL position. A node without a position does not count in an
// election.
func (a *Agent) readPosition(ctx context.Context, s *failover.Sealed) error {
	if a.promises.get().ForeignWAL {
		return errors.New("its data comes from a primary that never became ready")
	}
	if !a.pg.Running() {
		return a.readStoppedPosition(ctx, s)
	}
	a.mu.Lock()
	diverged := a.process.diverged
	a.mu.Unlock()
	var f facts
	err := a.actionConn.do(ctx, func(conn *pgx.Conn) (err error) {
		if f, err = a.awaitReplay(ctx, conn); err != nil || !f.Recovery {
			return err
		}
		by := a.clock() + sealWait
		return a.awaitFlush(ctx, conn, &f, func() bool { return a.clock() < by })
	})
	if other := a.cfg.otherCluster(f.SystemID); other != "" {
		return errors.New(other)
	}
	s.Position, s.ReplayLSN = f.position(), f.Replay
	if f.Unnoticed {
		s.ReplayLSN = 0 // as for a stopped server: it cannot send this WAL to other nodes
	}
	switch {
	case err != nil:
		return err
	case f.Recovery && (f.Delay != "" || f.Unnoticed):
		return errDelayed
	case diverged:
		return errors.New("it has WAL past an older fork and must be rewound first")
	case f.Paused:
		return errors.New("replay is paused")
	}
	return a.gateError(ctx)
}

// replayWait is how long a seal waits for a standby that was just started to replay its WAL. Before
// that, its position is not known.
const replayWait = 500 * time.Millisecond

var errReplaying = errors.New("it is still replaying its local WAL, so its position is not known yet")

// replayedSQL asks a standby whether it has replayed its local WAL, or has no primary to receive
// more from.
const replayedSQL = `SELECT NOT pg_is_in_recovery() OR pg_last_wal_receive_lsn() IS NOT NULL OR current_setting('primary_conninfo') = ''`

// awaitReplay waits until the standby knows its position, and returns the facts.
func (a *Agent) awaitReplay(ctx context.Context, conn *pgx.Conn) (facts, error) {
	f, err := readFacts(ctx, conn)
	if files := a.standInState(); err != nil || !f.Replaying || files.end.LSN != 0 {
		return files.extend(f), err
	}
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for by := a.clock() + replayWait; ; {
		var through bool
		if err := conn.QueryRow(ctx, replayedSQL).Scan(&through); err != nil {
			return facts{}, err
		}
		if through {
			return readFacts(ctx, conn)
		}
		if a.clock() >= by {
			return facts{}, errReplaying
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return facts{}, errReplaying
		}
	}
}

// awaitFlush waits for the standby to flush the WAL that the relay holds for it, as long as the standby streams from
// the relay and patient returns true.
func (a *Agent) awaitFlush(ctx context.Context, conn *pgx.Conn, f *facts, patient func() bool) error {
	head := a.relay.Replicator().Position()
	behind := func() bool { return head.Timeline == f.Timeline && f.LSN < head.LSN }
	for behind() && a.streamsHere() && patient() {
		if err := wait.For(ctx, 2*time.Millisecond); err != nil {
			return fmt.Errorf("the standby has flushed WAL up to %s, but its relay has more, up to %s: %w", f.position(), head, err)
		}
		flushed, replayed, err := received(ctx, conn)
		if err != nil {
			return err
		}
		f.LSN, f.Replay = max(f.LSN, flushed), max(f.Replay, replayed)
		*f = a.standInState().extend(*f)
	}
	return nil
}

// bufferedWAL returns the value for failover.Sealed.Buffered. The standby has flushed its WAL up to the given
// position. If that is zero, the last known one counts: the relay of a server that hangs can still serve other nodes.
func bufferedWAL(r *relay.Relay, node nodeState, flushed wal.Position) wal.Position {
	flushed = cmp.Or(flushed, node.facts.position())
	status := r.Status()
	head := wal.Position{Timeline: status.Timeline, LSN: status.Head}
	isStandby := node.facts.Recovery && !node.process.diverged
	sameHistory := status.System == fmt.Sprint(node.facts.SystemID) && r.Holds(flushed)
	continues := status.Tail <= flushed.LSN && flushed.Compare(head) < 0
	if isStandby && sameHistory && continues {
		return head
	}
	return wal.Position{}
}

// streamsHere reports whether the local standby streams from this agent's relay.
func (a *Agent) streamsHere() bool {
	for _, s := range a.relay.Replicator().Metrics().Subscribers {
		if s.Name == a.cfg.Name && s.Via == "" && s.Timeline != 0 {
			return true
		}
	}
	return false
}

// readStoppedPosition reads the position of a server that does not run.
func (a *Agent) readStoppedPosition(ctx context.Context, s *failover.Sealed) error {
	if !hasData(a.cfg.DataDir) {
		return errors.New("there is no data directory")
	}
	if a.scanner.active.Load() {
		return errScanning
	}
	select {
	case a.serverLock <- struct{}{}:
		defer a.unlockServer()
	default:
		return errors.New("the server is being started, rewound or cloned")
	}
	a.mu.Lock()
	end, system := a.process.salvaged, a.facts.SystemID
	a.mu.Unlock()
	if other := a.cfg.otherCluster(system); other != "" {
		return errors.New(other)
	}
	if end == (wal.Position{}) || end.Compare(a.relay.Replicator().Position()) < 0 {
		var err error
		if end, err = a.scanner.findEnd(ctx); err != nil {
			return err
		}
	}
	s.Position, s.ReplayLSN = end, wal.LSN(0)
	if !a.cfg.isReplica() {
		return nil
	}
	if delayed, _ := a.pg.Conf().StartsDelayed(ctx); delayed { // with an error in its configuration, the server will not start
		return errDelayed
	}
	return nil
}

// forgetDelay is how long a sealed standby that streams from its relay keeps the old primary in
// primary_conninfo. Usually it is promoted or follows another primary before that.
const forgetDelay = time.Second

// forgetOldPrimary removes the old primary from primary_conninfo. Otherwise a standby that loses
// its relay would connect to the old primary. The change makes the walreceiver reconnect. So it
// happens in the background, and only after forgetDelay if the standby streams from its relay.
func (a *Agent) forgetOldPrimary(ctx context.Context) {
	a.inBackground(ctx, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, forgetDelay+5*time.Second)
		defer cancel()
		if a.streamsHere() {
			if wait.For(ctx, forgetDelay) != nil {
				return
			}
		}
		if err := a.lockServer(ctx); err != nil {
			return
		}
		defer a.unlockServer()
		v := a.view()
		// Meanwhile there may be a new primary to follow, or this node may be the primary.
		followed := v.assignment.Epoch >= v.promise.Sealed && v.assignment.Phase != failover.PhaseFenced
		runsAsStandby, elected := v.running && v.standby, v.promise.PrimaryEpoch >= v.promise.Sealed
		if !runsAsStandby || followed || elected {
			return
		}
		if err := a.setPrimaryConninfo(ctx, a.standbyConninfo(failover.Member{})); err != nil {
			a.log.WarnContext(ctx, "could not remove the primary of the closed epoch from primary_conninfo", "error", err)
		}
	})
}
