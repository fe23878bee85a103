package failover

import (
	"fmt"
	"time"
)

// Lower limits of the durations in Settings.
const (
	shortestLease  = 250 * time.Millisecond // a garbage collection could take longer than a shorter lease
	shortestSeal   = time.Millisecond
	shortestBudget = 100 * time.Millisecond // no promotion and no stop is faster
	shortestStall  = 5 * time.Second        // a companion reports no shorter stall
)

// Check returns the first invalid setting as an error that begins with its key. The command line,
// the settings API and the log all use it.
func (t Settings) Check() error {
	switch {
	case t.Mode != Async && t.Mode != Semisync:
		return fmt.Errorf("replication_mode: is %q; must be %s or %s", t.Mode, Async, Semisync)
	case t.K < 1:
		return fmt.Errorf("k: is %d; must be 1 or more; replication_mode=%s is for commits that wait for no standby", t.K, Async)
	case t.MinReplicas < 0 || t.MinReplicas > t.K:
		return fmt.Errorf("min_replicas: is %d; must be from 0 to k (%d)", t.MinReplicas, t.K)
	case t.MaxDiskStall != 0 && t.MaxDiskStall < shortestStall:
		return fmt.Errorf("max_disk_stall: is %v; must be %v or more, or 0 for no such failover", t.MaxDiskStall, shortestStall)
	}
	for _, d := range []struct {
		key          string
		value, least time.Duration
	}{
		{"lease", t.Lease, shortestLease},
		{"seal_budget", t.SealBudget, shortestSeal},
		{"promote_budget", t.PromoteBudget, shortestBudget},
		{"stop_budget", t.StopBudget, shortestBudget},
	} {
		if d.value < d.least {
			return fmt.Errorf("%s: is %v; must be %v or more", d.key, d.value, d.least)
		}
	}
	return nil
}
