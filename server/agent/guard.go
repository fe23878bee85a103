package agent

import (
	"cmp"
	"context"
	"path/filepath"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/guard"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/wait"
)

const (
	// orderInterval is the longest time between two orders to the guard.
	orderInterval = 500 * time.Millisecond
	// orderShare is the number of orders to the guard during a lease. After two and a half
	// intervals without an order, the guard treats this process as frozen. With five orders, that
	// happens before the lease ends, even if the lease is short.
	orderShare = 5
	// standbySilence is the silence after which the companion of a standby counts as frozen. It is
	// long, since a new upstream interrupts the stream.
	standbySilence = 5 * time.Second
)

// instructGuard gives orders to the guard until ctx ends.
func (a *Agent) instructGuard(ctx context.Context) {
	if a.cfg.Guard == nil {
		return
	}
	for ctx.Err() == nil {
		a.cfg.Guard(a.orders())
		next := time.NewTimer(wait.Next(a.orderInterval()))
		select {
		case <-ctx.Done():
		case <-next.C:
		case <-a.ordersChanged:
		}
		next.Stop()
	}
}

// leaveToGuard gives the last orders before this process ends normally. The server keeps running.
func (a *Agent) leaveToGuard() {
	if a.cfg.Guard != nil {
		o := a.orders()
		o.Stop = false
		a.cfg.Guard(o)
	}
}

func (a *Agent) orderInterval() time.Duration {
	return cmp.Or(min(orderInterval, a.lease.length()/orderShare), orderInterval)
}

// Guarded returns the configuration of a guard for the server. The parameter lock is the path of a
// file that the companion keeps locked while it runs.
func (c Config) Guarded(lock string) guard.Config {
	return guard.Config{
		Server: c.server(), Lock: lock, Presence: c.guardPresence(), Output: filepath.Join(c.StateDir, "guard.log"),
		// A transaction can override default_transaction_read_only, so its commit must wait for the
		// commit gate. The second setting restores the gate in case fencing=relaxed has removed it.
		Refusal: map[string]string{readOnlySetting: "on", "synchronous_standby_names": gateName},
	}
}

func (c Config) guardPresence() string { return filepath.Join(c.StateDir, "guard.lock") }

// orders returns the current orders for the guard.
func (a *Agent) orders() guard.Orders {
	promised, epoch, until := a.promises.get(), a.gate.primaryEpoch(), a.lease.end()
	a.mu.Lock()
	defer a.mu.Unlock()
	o := guard.Orders{Now: a.clock(), Silence: a.orderInterval() * 5 / 2}
	to := a.assignment.Primary
	otherIsPrimary := to.Name != "" && to.Name != a.cfg.Name && a.assignment.Phase != failover.PhaseFenced
	switch {
	case epoch != 0, promised.PrimaryEpoch != 0 && a.process.known && !a.facts.Recovery:
		// 1 is a time in the past: without a lease, another node may be the primary already.
		o.WritesUntil, o.RefuseWrites = max(until, a.stepDown.awayUntil, 1), a.stepDown.refusesWrites
		a.addOthersLocked(&o)
	case otherIsPrimary && a.assignment.Epoch >= promised.newest():
		o.Upstream, o.Silence = pgctl.ForLibpq(a.cfg.directConninfo(to), a.assignment.Major), standbySilence
	}
	return o
}

// addOthersLocked adds the companions that can elect another primary. It sets Stop if they will do
// so without an operator. Stop stays off if this companion is stopped normally or fencing is
// relaxed: the server then continues for reads.
func (a *Agent) addOthersLocked(o *guard.Orders) {
	if a.cfg.State == nil {
		return
	}
	s, candidates := a.cfg.State(), 0
	for _, m := range s.Members {
		if m.Name != a.cfg.Name && m.Candidate() {
			candidates++
		}
		if m.NonVoter {
			continue
		}
		o.Voters++
		if m.Name != a.cfg.Name {
			o.Others = append(o.Others, m.Companion)
		}
	}
	failsOver := candidates > 0 && s.Settings.AutoFailover && !s.Paused
	o.Grace = a.cfg.HardStopGrace
	o.Stop = failsOver && a.stepDown.awayUntil == 0 && a.cfg.Fencing == FencingStrict
}

// Away tells the agent that this process ends, and that the leader will not replace the primary
// before the given time.
func (a *Agent) Away(until time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.stepDown.awayUntil = until
}

// setRefusesWrites sets whether the server must refuse writes, as a primary without a lease. The
// guard then turns writes off in the server, and ensureSettings turns them on again. changed
// reports whether the value was different before.
func (a *Agent) setRefusesWrites(on bool) (changed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.stepDown.refusesWrites == on {
		return false
	}
	a.stepDown.refusesWrites = on
	notify(a.ordersChanged)
	notify(a.wake)
	return true
}

func (a *Agent) isRefusingWrites() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.stepDown.refusesWrites
}

// resign gives the lease back, closes the gate, and tells the guard.
func (a *Agent) resign() {
	a.lease.GiveBack(a.clock())
	a.gate.setEpoch(0)
	notify(a.ordersChanged)
}
