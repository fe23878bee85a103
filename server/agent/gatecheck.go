package agent

import (
	"cmp"
	"context"
	"errors"
	"time"
)

// A gateCheck is the result of the last test whether the commit gate can connect to the local
// server. A primary that refuses replication connections still answers queries, but its commits
// wait for ever.
type gateCheck struct {
	done    bool
	at      time.Duration // time of the last test
	loaded  time.Time     // facts.Loaded at the last test; after a reload, pg_hba.conf may give another result
	problem string        // what the server refused, and the remedy; "" if it accepts the gate
}

// Times between two tests. After a reload of PostgreSQL's configuration, the test is repeated at
// the next probe. It must also be repeated without a reload, since an operator may correct a role
// instead of pg_hba.conf. The shorter time applies after a failed test and while commits wait for
// the gate.
const (
	gateCheckInterval = 30 * time.Second
	gateRetryInterval = time.Second
)

// due reports whether the test must be repeated. The parameter needed is true while commits wait
// for the gate.
func (t gateCheck) due(now time.Duration, loaded time.Time, needed bool) bool {
	every := gateCheckInterval
	if t.problem != "" || needed {
		every = gateRetryInterval
	}
	return !t.done || !loaded.Equal(t.loaded) || now-t.at >= every
}

// checkGate tests whether the commit gate can connect, if that is due.
func (a *Agent) checkGate(ctx context.Context) {
	connected := a.source.isGateConnected()
	a.mu.Lock()
	loaded := a.facts.Loaded
	due := a.process.known && a.process.gateCheck.due(a.clock(), loaded, !a.facts.Recovery && !connected)
	a.mu.Unlock()
	if due {
		a.checkGateNow(ctx, loaded)
	}
}

// checkGateNow tests whether the commit gate can connect, and records the result. A test without a
// clear answer changes nothing.
func (a *Agent) checkGateNow(ctx context.Context, loaded time.Time) {
	ctx, cancel := context.WithTimeoutCause(ctx, a.cfg.HealthTimeout, errSilent)
	defer cancel()
	problem := ""
	if !a.source.isGateConnected() {
		found, err := a.pg.CheckGate(ctx)
		if err != nil {
			return
		}
		if found != nil {
			problem = found.What + " (" + found.Hint + ")"
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.process.known {
		return // another server was started meanwhile
	}
	was := a.process.gateCheck.problem
	a.process.gateCheck = gateCheck{done: true, at: a.clock(), loaded: loaded, problem: problem}
	if problem == was {
		return
	}
	a.notifyLeaderLocked()
	if problem != "" {
		a.log.ErrorContext(ctx, "the commit gate cannot connect to PostgreSQL: as the primary, it would acknowledge no commit", "error", problem)
		return
	}
	a.log.InfoContext(ctx, "the commit gate can connect to PostgreSQL")
}

// gateError returns an error if the commit gate cannot connect or the server refuses every session,
// because the server can then not be the primary. It repeats the test of the gate only if the last one
// has failed, so that an election does not wait.
func (a *Agent) gateError(ctx context.Context) error {
	a.mu.Lock()
	problem, loaded := a.process.gateCheck.problem, a.facts.Loaded
	a.mu.Unlock()
	if problem != "" {
		a.checkGateNow(ctx, loaded)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return errorOf(cmp.Or(a.process.gateCheck.problem, a.checks.latest().admission.problem()))
}

// errorOf returns an error with the text of a problem; nil for "".
func errorOf(problem string) error {
	if problem == "" {
		return nil
	}
	return errors.New(problem)
}
