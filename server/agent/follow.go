package agent

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/wal"
)

// follow keeps a standby connected to the primary.
func (a *Agent) follow(ctx context.Context, as failover.Assignment) error {
	a.mu.Lock()
	at, known := a.facts.position(), a.process.known
	a.mu.Unlock()
	if !known {
		var err error
		if at, err = a.readUnseen(ctx, as); err != nil {
			return err
		}
	}
	if a.copier.isAstray(at) || a.isForeign(as, at) {
		a.noteDiverged(ctx, as)
		return nil
	}
	if at := a.relay.Replicator().Position(); as.Phase == failover.PhaseReady && at.Timeline > as.Timeline {
		a.log.InfoContext(ctx, "discarding relayed WAL of a primary that never became ready", "at", at, "timeline", as.Timeline)
		a.relay.Forget() // the relay would refuse the primary, whose timeline is older
	}
	if err := a.source.sourceFrom(as); err != nil {
		return err
	}
	if a.isDiverged(ctx, as) {
		a.noteDiverged(ctx, as)
		return nil
	}
	offered := as.Phase == failover.PhaseReady && a.relay.Replicator().Position().Timeline >= as.Timeline
	if a.copier.torn.isStuck(a.current().facts, offered, a.clock()) {
		a.log.InfoContext(ctx, "the replay waits for the rest of a record that the failover has lost: restarting the replica", "fork", as.SwitchLSN)
		return a.copier.rejoin(ctx, as)
	}
	a.restoreUpstream(ctx)
	if err := a.setPrimaryConninfo(ctx, a.standbyConninfo(as.Primary)); err != nil {
		return err
	}
	return a.settings.ensureSettings(ctx)
}

// setPrimaryConninfo writes primary_conninfo if it has changed, and reloads the configuration.
func (a *Agent) setPrimaryConninfo(ctx context.Context, conninfo string) error {
	a.mu.Lock()
	same := a.upstream.conninfo == conninfo
	a.mu.Unlock()
	if same {
		return nil
	}
	settings, err := a.pg.Conf().Settings()
	if err != nil {
		return err
	}
	if settings["primary_conninfo"] != conninfo {
		if err := a.pg.SetStandby(conninfo); err != nil {
			return err
		}
	}
	if err := a.pg.Reload(ctx); err != nil {
		return err
	}
	a.mu.Lock()
	a.upstream.conninfo = conninfo
	a.mu.Unlock()
	notify(a.probeNow)
	return nil
}

// otherUpstreamLimit is how long a walreceiver may use another upstream than this agent's relay. It
// connects to another upstream if the relay does not answer.
const otherUpstreamLimit = 500 * time.Millisecond

// An upstream describes where the walreceiver of a standby gets WAL. Agent.mu protects it, except resets.
type upstream struct {
	conninfo   string        // the last value that was written to primary_conninfo
	otherSince time.Duration // when the walreceiver left this agent's relay; 0 if it uses the relay
	resets     atomic.Int64  // how often the walreceiver was sent back to the relay
}

// observe notes whether the walreceiver uses another upstream than the relay. After each
// otherUpstreamLimit of that, it counts a reset and returns true.
func (u *upstream) observe(astray bool, now time.Duration) (reset bool) {
	switch {
	case !astray:
		u.otherSince = 0
	case u.otherSince == 0:
		u.otherSince = now
	case now-u.otherSince >= otherUpstreamLimit:
		u.otherSince = now
		u.resets.Add(1)
		return true
	}
	return false
}

// restoreUpstream sends a walreceiver back to this agent's relay, because only this relay reports
// the standby's position to the primary's commit gate. pg_terminate_backend does not end a
// walreceiver. But a walreceiver connects again, to the first host that answers, when
// primary_conninfo changes. So restoreUpstream changes upstream.resets, and with it a keepalive
// parameter in standbyConninfo.
func (a *Agent) restoreUpstream(ctx context.Context) {
	now, connected := a.clock(), a.relay.Status().Connected
	a.mu.Lock()
	astray := a.facts.Receiver && net.JoinHostPort(a.facts.Host, fmt.Sprint(a.facts.Port)) != a.cfg.RelayAddr && connected
	if a.cfg.delay(a.facts) != "" && astray {
		a.upstream.otherSince = now // the startup process reconnects a walreceiver only when it needs WAL
	}
	long := a.upstream.observe(astray, now)
	a.mu.Unlock()
	if long {
		a.log.InfoContext(ctx, "the replica streams from another upstream: reconnecting it to its own relay")
	}
}

// readUnseen reads the position of a standby that accepts no connections yet from its files. It does
// so once for each source of the relay, since it may have to read much WAL.
func (a *Agent) readUnseen(ctx context.Context, as failover.Assignment) (wal.Position, error) {
	a.mu.Lock()
	at := a.process.unseen
	a.mu.Unlock()
	if at != (wal.Position{}) && a.source.setIn() == as.Epoch {
		return at, nil
	}
	at, err := a.pg.ReceivedWAL(ctx)
	if err != nil {
		return at, err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.process.unseen = at
	return at, nil
}

// isDiverged reports whether the standby has WAL that is not in the history of the primary's
// timeline. A torn record does not count.
func (a *Agent) isDiverged(ctx context.Context, as failover.Assignment) bool {
	node := a.current()
	at, known := node.facts.position(), node.facts.Recovery
	if !node.process.known {
		at, known = node.process.unseen, true
	}
	if !known || as.Phase != failover.PhaseReady || at.Timeline >= as.Timeline {
		return false
	}
	if node.process.known {
		at = a.copier.torn.endOfRecords(ctx, a.pg, node.facts, as.SwitchLSN)
	}
	if as.SwitchLSN != 0 && at.LSN > as.SwitchLSN {
		return true
	}
	return a.relay.Replicator().Position().Timeline >= as.Timeline && !a.relay.Holds(at)
}

// noteDiverged records that the standby has WAL after the switch point of the primary's timeline.
// Until the standby has been rewound, it does not count for commits.
func (a *Agent) noteDiverged(ctx context.Context, as failover.Assignment) {
	a.mu.Lock()
	defer a.mu.Unlock()
	at := a.facts.position()
	if !a.process.known {
		at = a.process.unseen
	}
	a.process.diverged, a.state = true, failover.ServerDiverged
	a.reason = fmt.Sprintf("it is at %s, but timeline %s began at %s", at, as.Timeline, as.SwitchLSN)
	a.log.WarnContext(ctx, "the replica has WAL past the fork and must be rewound", "at", at, "timeline", as.Timeline, "fork", as.SwitchLSN)
	a.notifyLeaderLocked()
}

// noteStandby records that the server was made a standby with this primary_conninfo.
func (a *Agent) noteStandby(conninfo string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.upstream.conninfo, a.process.diverged = conninfo, false
}
