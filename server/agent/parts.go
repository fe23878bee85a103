package agent

import (
	"context"

	"github.com/heliosdb/helios/failover"
)

// A nodeState is a copy of what Agent.mu protects. All of it is from one moment.
type nodeState struct {
	assignment failover.Assignment
	assigned   bool
	state      failover.ServerState
	facts      facts
	process    process
	standing   standing
}

// A stateReader tells a part the state of the node. The part must not hold its own mutex meanwhile.
type stateReader interface {
	current() nodeState
}

// A serverLocker lets one action at a time change the server.
type serverLocker interface {
	lockServer(ctx context.Context) error
	unlockServer()
}

// The agent is the host of all its parts.
var (
	_ checksHost   = (*Agent)(nil)
	_ copierHost   = (*Agent)(nil)
	_ delayedHost  = (*Agent)(nil)
	_ founderHost  = (*Agent)(nil)
	_ menderHost   = (*Agent)(nil)
	_ moverHost    = (*Agent)(nil)
	_ upgraderHost = (*Agent)(nil)
)

func (a *Agent) current() nodeState {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.currentLocked()
}

func (a *Agent) currentLocked() nodeState {
	return nodeState{assignment: a.assignment, assigned: a.assigned, state: a.state, facts: a.facts, process: a.process, standing: a.standing}
}

// makeParts makes the parts of an agent that has its relay and its gate.
func (a *Agent) makeParts() {
	cfg, log, clock, pg := a.cfg, a.log, a.clock, a.pg
	a.reads = &fileReads{dataDir: cfg.DataDir, node: a.current, lease: a.lease.length, promises: a.promises, background: &a.background}
	a.checks = &checks{cfg: cfg, log: log, clock: clock, pg: pg, host: a, gate: a.gate, relay: a.relay, files: a.files}
	a.probeConn, a.actionConn = newSharedConn(a.checks.openSession), newSharedConn(a.checks.openSession)
	a.checks.probeConn = a.probeConn
	a.archive = a.newArchiveKeeper()
	a.parameters = a.newParameterKeeper()
	a.source = &relaySource{cfg: cfg, pg: pg, relay: a.relay, gate: a.gate, promises: a.promises}
	a.settings = &settingsKeeper{cfg: cfg, log: log, clock: clock, pg: pg, host: a, gate: a.gate, actionConn: a.actionConn}
	a.slots = &slotKeeper{cfg: cfg, log: log, pg: pg, host: a, relay: a.relay, wake: a.wake, conn: newSharedConn(pg.ConnectSafely), logical: newLogicalSlots(a)}
	a.copier = &copier{
		cfg: cfg, log: log, clock: clock, pg: pg, host: a,
		relay: a.relay, gate: a.gate, promises: a.promises, files: a.files, source: a.source, archive: a.archive, wake: a.wake,
	}
	a.upgrade = &upgrader{
		cfg: cfg, log: log, pg: pg, host: a,
		relay: a.relay, gate: a.gate, promises: a.promises, copier: a.copier, wake: make(chan struct{}, 1),
	}
	a.delayed = &delayedReceiver{cfg: cfg, pg: pg, host: a, relay: a.relay, promises: a.promises, files: a.files}
	a.founder = &founder{cfg: cfg, log: log, pg: pg, host: a, promises: a.promises}
	a.mender = &mender{cfg: cfg, log: log, clock: clock, pg: pg, host: a, checks: a.checks}
	a.scanner = &walScanner{pg: pg, inBackground: a.inBackground}
	a.drainer = &drainer{log: log, clock: clock, pg: pg, probeConn: a.probeConn}
}
