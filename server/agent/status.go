package agent

import (
	"time"
)

// Clock returns the time of the clock by which leases are counted.
func (a *Agent) Clock() time.Duration { return a.clock() }

// LeaseRemaining returns how long commits may still be confirmed; 0 if they may not.
func (a *Agent) LeaseRemaining() time.Duration {
	return a.lease.Left(a.clock(), a.gate.primaryEpoch())
}

// HasData reports whether there is a data directory.
func (a *Agent) HasData() bool { return hasData(a.cfg.DataDir) }
