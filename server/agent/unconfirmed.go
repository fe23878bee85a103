package agent

import (
	"cmp"
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// A primary hides a commit only as long as the commit's process waits for the gate. When that process
// ends, or after a recovery, the commit is visible, although a failover may still lose it. This file keeps
// readers away in these cases. Package guard handles a primary without a lease.

const (
	// anyWaitsSQL reports whether a commit waits for the gate.
	anyWaitsSQL = `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep')`
	// endReadersSQL ends all other client sessions.
	endReadersSQL = `SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
 WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() AND wait_event IS DISTINCT FROM 'SyncRep'`
)

// endReaders prepares a fast shutdown while commits wait for the gate. The shutdown ends the sessions one
// after the other, so that the later ones could see these commits. endReaders begins a smart shutdown,
// which admits no new session, and ends all sessions that do not wait for the gate.
func (d *drainer) endReaders(ctx context.Context) error {
	return d.probeConn.do(ctx, func(conn *pgx.Conn) error {
		var waits bool
		if err := conn.QueryRow(ctx, anyWaitsSQL).Scan(&waits); err != nil || !waits {
			return err
		}
		pid := d.pg.PID()
		if pid == 0 {
			return nil
		}
		if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
			return err
		}
		err := wait.Until(ctx, time.Millisecond, func() (bool, error) { return d.pg.Status() != "ready", nil })
		if err == nil {
			_, err = conn.Exec(ctx, endReadersSQL)
		}
		return err
	})
}

// crashPoll is how often watchCrash looks at a server whose commits are stuck. A recovery takes longer.
const crashPoll = 10 * time.Millisecond

// watchCrash stops a primary that restarts by itself, after one of its processes has crashed, while the
// gate confirms nothing. It returns when ctx ends.
func (a *Agent) watchCrash(ctx context.Context) {
	for ctx.Err() == nil {
		at, behind := a.gate.progress()
		pid, connected := a.pg.PID(), a.relay.Status().Connected
		wait.For(ctx, wait.Next(a.cfg.HealthInterval))
		for behind && connected && a.pg.PID() == pid {
			if now, still := a.gate.progress(); now != at || !still {
				break
			}
			if !a.relay.Status().Connected && a.recovers(ctx) {
				a.log.WarnContext(ctx, "the PostgreSQL server has crashed, and its recovery would show commits that are not confirmed: stopping it")
				if err := a.pg.HardStop(ctx, time.Second); err != nil {
					a.log.WarnContext(ctx, "a step failed and will be repeated", "step", string(stepHardStop), "error", err)
				}
			}
			if wait.For(ctx, crashPoll) != nil {
				return
			}
		}
	}
}

// recovers reports whether a server that has been ready refuses sessions because one of its processes has
// crashed. The status in postmaster.pid does not change in this case.
func (a *Agent) recovers(ctx context.Context) bool {
	ctx, cancel := context.WithTimeoutCause(ctx, a.cfg.HealthTimeout, errSilent)
	defer cancel()
	conn, err := a.pg.ConnectSafely(ctx)
	if err == nil {
		conn.Close(ctx) //nolint:errcheck // nothing was sent
	}
	refused, ok := errors.AsType[*pgconn.PgError](err)
	return ok && refused.Code == "57P03" && a.pg.Status() == "ready"
}

// unconfirmedSetting is on from the start of a primary until enough standbys have the WAL that it has
// recovered. Drivers do not connect meanwhile. They look for the setting only on a read-only server.
const unconfirmedSetting = "helios.unconfirmed"

// isUnconfirmedPrimary reports whether another node's server has unconfirmedSetting on. PostgreSQL 13
// does not report in_hot_standby, so such a read-only primary looks like a standby. It waits for its
// standbys, which must therefore follow it.
func isUnconfirmedPrimary(ctx context.Context, client *replication.Client) bool {
	value, err := client.Show(ctx, unconfirmedSetting)
	return err == nil && value == "on"
}

// startSettings returns the settings for a start of the server.
func (k *settingsKeeper) startSettings() map[string]string {
	end := k.host.current().process.salvaged.LSN
	k.recovered = 0
	waitsForStandbys := !k.cfg.isReplica() && k.syncSet().K > 0
	return k.allSettings(waitsForStandbys && (end == 0 || !k.isConfirmed(end)))
}

// runningSettings returns the settings for the running server.
func (k *settingsKeeper) runningSettings() map[string]string {
	node := k.host.current()
	known, f := node.process.known, node.facts
	unconfirmed := k.isUnconfirmed()
	if unconfirmed && known {
		k.recovered = cmp.Or(k.recovered, f.LSN)
		unconfirmed = !f.Recovery && !k.isConfirmed(k.recovered)
	}
	return k.allSettings(unconfirmed)
}

// allSettings returns the settings for the role of the server, with unconfirmedSetting if it is needed.
func (k *settingsKeeper) allSettings(unconfirmed bool) map[string]string {
	settings := k.cfg.settings()
	if !k.cfg.isReplica() {
		settings[retrySetting] = primaryRetry
	}
	switch {
	case unconfirmed:
		settings[unconfirmedSetting], settings[readOnlySetting] = "on", "on"
	case k.isUnconfirmed():
		settings[unconfirmedSetting] = "off"
	}
	return settings
}

// isUnconfirmed reports whether unconfirmedSetting is on. It may be from an earlier run of the companion.
func (k *settingsKeeper) isUnconfirmed() bool {
	settings, err := k.pg.Conf().Settings()
	return err == nil && settings[unconfirmedSetting] == "on"
}

// isConfirmed reports whether the gate has confirmed the WAL up to end, or will do so with a lease.
func (k *settingsKeeper) isConfirmed(end wal.LSN) bool {
	confirmed, _ := k.gate.progress()
	set := k.syncSet()
	return confirmed >= end || (set.K > 0 && k.gate.standbys.Quorum(set.K, set.Members).Flush >= end)
}

// syncSet returns the standbys that commits wait for. A promotion may begin before its assignment
// arrives, so the set of the log counts if the assignment has none.
func (k *settingsKeeper) syncSet() failover.SyncSet {
	set := k.host.current().assignment.Gate
	if set.K == 0 && k.cfg.State != nil {
		return k.cfg.State().SyncSet
	}
	return set
}

// awaitConfirmed waits up to gateWait until unconfirmedSetting can be turned off, so that a primary usually
// takes writes when it is announced. Otherwise a later step turns it off.
func (k *settingsKeeper) awaitConfirmed(ctx context.Context) {
	began := k.clock()
	wait.Until(ctx, crashPoll, func() (bool, error) {
		if !k.isUnconfirmed() || k.clock()-began >= gateWait {
			return true, nil
		}
		return false, k.ensureSettings(ctx)
	})
}
