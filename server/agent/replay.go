package agent

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/topology"
)

// A replayWaitKind says what the replay of a standby waits for.
type replayWaitKind string

// The values of replayWaitSQL. It returns "" for all other waits.
const (
	waitsForDelay replayWaitKind = "delay" // recovery_min_apply_delay
	waitsForQuery replayWaitKind = "query" // a transaction that conflicts with the WAL
)

// replayWaitSQL reads what the startup process waits for. The functions ResolveRecoveryConflictWith… in
// standby.c wait for snapshots, tablespaces, locks and buffer pins.
const replayWaitSQL = `
SELECT coalesce((SELECT CASE WHEN wait_event = 'RecoveryApplyDelay' THEN 'delay'
                             WHEN wait_event LIKE 'RecoveryConflict%' OR wait_event_type IN ('Lock', 'BufferPin') OR wait_event = 'BufferCleanup' THEN 'query' END
                   FROM pg_stat_activity WHERE backend_type = 'startup'), '')`

// endBlockersSQL ends the sessions with an open transaction, which hold a lock on their virtual
// transaction ID. It spares transactions that have just begun, and the session $1.
const endBlockersSQL = `
SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
 WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() AND pid <> $1 AND pg_is_in_recovery()
   AND pid IN (SELECT pid FROM pg_locks WHERE locktype = 'virtualxid')
   AND coalesce(xact_start < clock_timestamp() - interval '100 ms', true)`

// problem returns the problem of a standby that receives no WAL because a query blocks its replay. Only the
// startup process starts a walreceiver, when it has replayed all WAL that is there
// (WaitForWALToBecomeAvailable in xlogrecovery.c). A standby needs that after its start and for each new timeline.
func (k replayWaitKind) problem(f facts) (topology.Problem, bool) {
	if f.Receiver || k != waitsForQuery {
		return topology.Problem{}, false
	}
	return topology.Problem{
		Code: "replay_waits", What: "it receives no WAL until it has replayed what it has, and a query blocks the replay",
		Fix: "end the long transactions there, or lower max_standby_streaming_delay and max_standby_archive_delay",
	}, true
}

// readReplayWait asks a standby what its replay waits for. It returns "" if there is no answer.
func (ck *checks) readReplayWait(ctx context.Context) (kind replayWaitKind) {
	_ = ck.probeConn.do(ctx, func(conn *pgx.Conn) error { return conn.QueryRow(ctx, replayWaitSQL).Scan(&kind) }) // the probe notices a failure
	return kind
}

// endBlockers ends the transactions on a standby, except that of the session spared. PostgreSQL does
// not tell which of them blocks the replay. A lower max_standby_streaming_delay would not help, because
// the startup process does not reload its settings while it waits (WaitExceedsMaxStandbyDelay in standby.c).
func (ck *checks) endBlockers(ctx context.Context, spared uint32) {
	var ended int
	err := ck.probeConn.do(ctx, func(conn *pgx.Conn) error { return conn.QueryRow(ctx, endBlockersSQL, spared).Scan(&ended) })
	if ended > 0 || err != nil {
		ck.log.WarnContext(ctx, "ending the transactions on the replica: one blocks the replay, and commits wait for it", "sessions", ended, "error", err)
	}
}

// unblockInterval is how often a promotion checks whether a query blocks the replay. Most promotions
// are over before the first check.
const unblockInterval = 100 * time.Millisecond

// unblockReplay ends the transactions that block the replay, until stop is called. A promotion first
// replays all WAL, and waits for conflicting queries as long as max_standby_streaming_delay and
// max_standby_archive_delay permit. It ignores recovery_min_apply_delay by itself (recoveryApplyDelay
// in xlogrecovery.c).
func (a *Agent) unblockReplay(ctx context.Context) (stop func()) {
	var own uint32 // the session that promotes
	_ = a.actionConn.do(ctx, func(conn *pgx.Conn) error {
		own = conn.PgConn().PID()
		return nil
	}) // the promotion fails with the same error
	running, stop := context.WithCancel(ctx)
	a.background.Go(func() {
		for wait.For(running, unblockInterval) == nil {
			// A cancelled query would break the connection.
			ctx, cancel := context.WithTimeoutCause(context.WithoutCancel(running), a.cfg.HealthTimeout, errSilent)
			if a.checks.readReplayWait(ctx) == waitsForQuery {
				a.checks.endBlockers(ctx, own)
			}
			cancel()
		}
	})
	return stop
}

// neededAfter is how many checks in a row must find a standby blocked and needed, before its
// transactions are ended. If other standbys are enough for commits, the leader has removed it by then.
const neededAfter = 3

// checkReplay records what the replay of a standby waits for, if it is delayed or receives no WAL. If commits
// need the standby, it ends the transactions that block the replay. The parameter blocked counts the checks
// that have found this.
func (ck *checks) checkReplay(ctx context.Context, blocked *int) {
	ctx, cancel := context.WithTimeoutCause(ctx, ck.cfg.HealthTimeout, errSilent)
	defer cancel()
	f := ck.host.current().facts
	idle, delayed := f.Recovery && !f.Receiver, f.Recovery && f.Delay != ""
	var kind replayWaitKind
	if idle || delayed {
		kind = ck.readReplayWait(ctx)
	}
	ck.mu.Lock()
	ck.condition.replay = kind
	ck.mu.Unlock()
	if kind != waitsForQuery || delayed || !ck.cfg.commitsNeedStandby() {
		*blocked = 0
	} else if *blocked++; *blocked >= neededAfter {
		ck.endBlockers(ctx, 0)
	}
}

// commitsNeedStandby reports whether commits of a ready primary may wait for this node: it is in the
// sync set, or the set has too few standbys without it.
func (c Config) commitsNeedStandby() bool {
	if c.State == nil {
		return false
	}
	s := c.State()
	if m, _ := s.Member(c.Name); s.Phase != failover.PhaseReady || s.Settings.Mode != failover.Semisync || !m.CanSync() {
		return false
	}
	others := len(s.SyncSet.Members)
	if s.SyncSet.Has(s.Primary) {
		others--
	}
	return s.SyncSet.Has(c.Name) || others < s.Settings.MinReplicas
}
