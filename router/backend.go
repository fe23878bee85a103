package router

import (
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/wal"
)

// SlowStart is the time in which a node gets fewer reads after it has come back, while its caches
// fill. In this time its chance to be chosen grows from 10 to 100 %.
const SlowStart = 30 * time.Second

// Backend contains the load and the state of one node, as far as [Balance.Pick] needs them. It
// exists as long as the node belongs to the cluster, and all sessions share it. Name, Zone and
// Weight must not change; the other fields are atomic. It must not be copied.
//
// Backend does not decide whether reads avoid the node. The caller does that, and stores the
// result with SetBlocked, HoldOff, SetLag, SawReplay and Rejoined.
type Backend struct {
	Name   string // as in the topology
	Zone   string // "" for no zone
	Weight int    // share of reads relative to other nodes; less than 1 means 1

	_ [64]byte // the next fields change with every statement

	inflight atomic.Int64
	latency  atomic.Int64 // moving average in ns; 0 if not measured

	_ [64]byte // the next fields change rarely

	replay  atomic.Uint64 // wal.LSN
	lag     atomic.Int64  // in ns, plus 1; 0 if not known
	since   atomic.Int64  // Unix time in ns when the node came back; 0 if that is long ago
	holdOff atomic.Int64  // Unix time in ns until which reads avoid the node
	blocked atomic.Bool

	_ [64]byte
}

// Begin counts a statement that begins.
func (b *Backend) Begin() { b.inflight.Add(1) }

// End counts a statement that has ended. Its latency changes the average; 0 or less means that it
// was not measured.
func (b *Backend) End(latency time.Duration) {
	b.inflight.Add(-1)
	if latency <= 0 {
		return
	}
	old := b.latency.Load()
	next := int64(latency)
	if old != 0 {
		next = old + (next-old)/5 // the new value has a weight of one fifth
	}
	// If another goroutine changes the average at the same time, this measurement is lost, which
	// does no harm.
	b.latency.CompareAndSwap(old, max(next, 1))
}

// Inflight returns the number of statements under way.
func (b *Backend) Inflight() int { return int(b.inflight.Load()) }

// Latency returns the moving average; 0 if nothing was measured yet. The average of a slow node
// falls slowly while other nodes are preferred, so that the node is tried again.
func (b *Backend) Latency() time.Duration { return time.Duration(b.latency.Load()) }

// delay estimates how long one more statement takes: latency × (1 + statements under way / weight). It
// is 0 if nothing was measured yet.
func (b *Backend) delay() float64 {
	return float64(b.latency.Load()) * (1 + float64(b.inflight.Load())/float64(b.weight()))
}

// sooner reports whether one more statement is likely to end sooner on b than on other. It also
// returns true if that cannot be estimated.
func (b *Backend) sooner(other *Backend) bool {
	d := other.delay()
	return d == 0 || b.delay() < d
}

// forgive reduces the average latency by 1/128.
func (b *Backend) forgive() {
	if old := b.latency.Load(); old >= 128 {
		b.latency.CompareAndSwap(old, old-old/128)
	}
}

// SawReplay notes a WAL position that all later queries on the node see. A lower position than
// before changes nothing.
func (b *Backend) SawReplay(lsn wal.LSN) {
	for {
		old := b.replay.Load()
		if uint64(lsn) <= old || b.replay.CompareAndSwap(old, uint64(lsn)) {
			return
		}
	}
}

// ResetReplay replaces the position by lsn. It is needed when the node has changed its timeline
// or was restored: the old position may be higher and is no longer valid.
func (b *Backend) ResetReplay(lsn wal.LSN) { b.replay.Store(uint64(lsn)) }

// Replay returns the highest position that all queries on the node are known to see; 0 if none is
// known.
func (b *Backend) Replay() wal.LSN { return wal.LSN(b.replay.Load()) }

// SetLag stores how far the node is behind the primary. A negative d means that the lag is not
// known.
func (b *Backend) SetLag(d time.Duration) { b.lag.Store(max(int64(d)+1, 0)) }

// Lag returns how far the node is behind the primary, and whether that is known.
func (b *Backend) Lag() (time.Duration, bool) {
	v := b.lag.Load()
	return time.Duration(v - 1), v != 0
}

// SetBlocked stores whether reads avoid the node.
func (b *Backend) SetBlocked(blocked bool) { b.blocked.Store(blocked) }

// Blocked returns the last value of SetBlocked.
func (b *Backend) Blocked() bool { return b.blocked.Load() }

// HoldOff makes reads avoid the node until a Unix time in ns, for example because it accepts no
// further connection (53300).
func (b *Backend) HoldOff(until int64) { b.holdOff.Store(until) }

// Rejoined begins the slow start and removes the measured latency. The parameter now is the Unix time
// in ns.
func (b *Backend) Rejoined(now int64) {
	b.latency.Store(0)
	b.since.Store(now)
}

// weight returns the weight, at least 1.
func (b *Backend) weight() int { return max(b.Weight, 1) }

// avoided reports whether reads avoid the node. The parameter now is the Unix time in ns; if it is 0,
// HoldOff has no effect. If reads avoid more than half of the nodes, Pick uses avoided nodes too.
func (b *Backend) avoided(now int64) bool {
	return b.blocked.Load() || (b.holdOff.Load() > now && now != 0)
}

// suits reports whether the node is fresh enough for a read.
func (b *Backend) suits(need *Need) bool {
	if need.Replayed != 0 && b.Replay() < need.Replayed {
		return false
	}
	if need.MaxLag <= 0 {
		return true
	}
	if lag, known := b.Lag(); known {
		return lag <= need.MaxLag
	}
	return !need.KnownLag
}

// rampScale stands for a chance of 100 %.
const rampScale = 1024

// ramp returns the chance of the node to take part, in units of 1/rampScale. It is less than 100 %
// during the slow start. The parameter now is the Unix time in ns; if it is 0, the slow start has no
// effect.
func (b *Backend) ramp(now int64) uint64 {
	since := b.since.Load()
	if since == 0 || now == 0 || now-since >= int64(SlowStart) {
		return rampScale
	}
	part := uint64(max(now-since, 0)) * rampScale / uint64(SlowStart)
	return rampScale/10 + part*9/10
}
