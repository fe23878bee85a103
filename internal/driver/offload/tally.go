package offload

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

// A Tally counts the reads of one cluster. It is safe for concurrent use.
type Tally struct {
	log     *slog.Logger
	healthy func() bool

	mu       sync.Mutex
	since    time.Time // guarded by mu; start of the current period
	before   counts    // guarded by mu; the totals at that time
	warnedAt time.Time // guarded by mu; zero before the first warning

	_      [64]byte
	shards [shards]shard
}

// counts has the reads on replicas at the index None, and those on the primary at that of their reason.
type counts [reasonCount]uint64

// shards is the number of copies of the counters. With one copy, all processors would compete for it.
const shards = 32

// A shard fills two cache lines.
type shard struct {
	reads [reasonCount]atomic.Uint64
	_     [128 - 8*reasonCount]byte
}

const (
	// A period lasts at least shortestPeriod, and has at least fewestReads that a replica could answer.
	// So the seconds after a start or a failover cause no warning.
	shortestPeriod = time.Minute
	fewestReads    = 1000

	reviewEvery = 64        // number of reads in one counter between two looks at the clock
	warnEvery   = time.Hour // shortest time between two warnings
)

// NewTally returns a tally without reads. healthy reports whether there is a replica that reads may use.
func NewTally(log *slog.Logger, healthy func() bool) *Tally {
	return &Tally{log: log, healthy: healthy, since: time.Now()}
}

// Count records a read on the primary, or with None a read on a replica. Callers that run at the same
// time should pass different values as shard.
func (t *Tally) Count(shard uint64, why Reason) {
	if t.shards[shard%shards].reads[why].Add(1)%reviewEvery == 0 && reasons[why].remedy != "" {
		t.review()
	}
}

// Reads returns the reads on replicas, and those on the primary by the name of their reason. The map has all reasons.
func (t *Tally) Reads() (onReplicas uint64, onPrimary map[string]uint64) {
	total, byName := t.sum(), map[string]uint64{}
	for why := None + 1; why < reasonCount; why++ {
		byName[why.String()] = total[why]
	}
	return total[None], byName
}

func (t *Tally) sum() (total counts) {
	for i := range t.shards {
		for why := range total {
			total[why] += t.shards[i].reads[why].Load()
		}
	}
	return total
}

// review warns if a period has ended in which replicas have answered less than half of what they could.
func (t *Tally) review() {
	if v, warn := t.endPeriod(time.Now()); warn {
		t.log.Warn("replicas answer few of the reads that they could answer",
			"percent", 100*v.onReplicas/v.possible, "reads", v.possible, "reason", v.main.String(), "remedy", reasons[v.main].remedy)
	}
}

// endPeriod ends the period if it is long enough. It reports whether a warning is due.
func (t *Tally) endPeriod(now time.Time) (v summary, warn bool) {
	if !t.mu.TryLock() {
		return v, false
	}
	defer t.mu.Unlock()
	if now.Sub(t.since) < shortestPeriod {
		return v, false
	}
	total := t.sum()
	if v = judge(&t.before, &total); v.possible < fewestReads {
		return v, false
	}
	t.since, t.before = now, total
	if 2*v.onReplicas >= v.possible || !t.healthy() || (!t.warnedAt.IsZero() && now.Sub(t.warnedAt) < warnEvery) {
		return v, false
	}
	t.warnedAt = now
	return v, true
}

// A summary describes the reads of a period.
type summary struct {
	possible   uint64 // reads that a healthy replica could answer
	onReplicas uint64 // those of them that a replica has answered
	main       Reason // the most frequent reason of the others
}

func judge(before, after *counts) summary {
	v := summary{onReplicas: after[None] - before[None]}
	v.possible = v.onReplicas
	most := uint64(0)
	for why := range reasonCount {
		if reasons[why].remedy == "" {
			continue
		}
		n := after[why] - before[why]
		v.possible += n
		if n > most {
			v.main, most = why, n
		}
	}
	return v
}
