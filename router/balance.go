package router

import (
	"fmt"
	"math/bits"
	"time"

	"github.com/heliosdb/helios/wal"
)

// Balance is a strategy to spread reads over nodes.
type Balance uint8

const (
	// LeastConns draws a node at random, by weight. If this node is busy, it looks for a node that
	// executes fewer statements in proportion to its weight. It does not need the clock.
	LeastConns Balance = iota
	// RoundRobin takes one node after the other. A node with weight 2 gets two reads in each round.
	// A busy node is skipped if another one executes fewer statements in proportion to its weight.
	// Otherwise most sessions would soon wait for the slowest node.
	RoundRobin
	// Latency draws two nodes at random, by weight. It takes the node that is likely to finish one
	// more statement first. The estimate uses the average latency and the number of statements
	// under way. If the node is busy, Latency looks for one that is less busy and likely to be
	// faster.
	Latency
	// Random draws a node by weight. If this node is busy, it draws a second one. Of the two, it
	// takes the node that executes fewer statements in proportion to its weight.
	Random
)

// balanceNames contains the text forms.
var balanceNames = [...]string{
	LeastConns: "least_conns",
	RoundRobin: "round_robin",
	Latency:    "latency",
	Random:     "random",
}

// String returns the text form, such as least_conns.
func (bal Balance) String() string {
	if int(bal) >= len(balanceNames) {
		return fmt.Sprintf("Balance(%d)", uint8(bal))
	}
	return balanceNames[bal]
}

// MarshalText implements encoding.TextMarshaler with the form of String.
func (bal Balance) MarshalText() ([]byte, error) { return []byte(bal.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler. It accepts the names that String returns.
func (bal *Balance) UnmarshalText(text []byte) error {
	for i, name := range balanceNames {
		if name == string(text) {
			*bal = Balance(i)
			return nil
		}
	}
	return fmt.Errorf("unknown balance %q: want round_robin, least_conns, latency or random", text)
}

// MaxBackends is the maximum number of nodes for Pick, which ignores further ones.
const MaxBackends = 256

// Set is a set of indexes of backends, each less than [MaxBackends]. The zero Set is empty.
type Set [MaxBackends / 64]uint64

// Add adds i to the set.
func (s *Set) Add(i int) { s[i/64%len(s)] |= 1 << (i % 64) }

// Has reports whether i is in the set.
func (s *Set) Has(i int) bool { return s[i/64%len(s)]&(1<<(i%64)) != 0 }

// Len returns the number of elements.
func (s *Set) Len() int {
	n := 0
	for _, word := range s {
		n += bits.OnesCount64(word)
	}
	return n
}

// remove removes i from the set.
func (s *Set) remove(i int) { s[i/64%len(s)] &^= 1 << (i % 64) }

// join adds all elements of other.
func (s *Set) join(other *Set) {
	for i := range s {
		s[i] |= other[i]
	}
}

// nth returns element number n, counted from 0. The set must have more than n elements.
func (s *Set) nth(n int) int {
	for i, word := range s {
		size := bits.OnesCount64(word)
		if n >= size {
			n -= size
			continue
		}
		for range n {
			word &= word - 1
		}
		return i*64 + bits.TrailingZeros64(word)
	}
	return -1
}

// Need contains the requirements of a read. The zero Need accepts any node.
type Need struct {
	Replayed wal.LSN       // WAL position that the node must have replayed; 0 for any
	MaxLag   time.Duration // maximum lag, if the lag is known; 0 for any
	KnownLag bool          // with MaxLag: an unknown lag counts as too high
	Zone     string        // preferred zone; "" for none
	Now      int64         // Unix time in ns for slow start and HoldOff; 0 to ignore both
	Tried    Set           // indexes of backends that must not be chosen

	// MaxWeight is the highest Weight among the backends. If it is 0, Pick has to find it, which
	// takes longer than the choice itself if there are more than a few backends.
	MaxWeight int
}

// Pick returns the index of the backend for a read, or -1 if none is eligible. A backend is
// eligible if it is not in Tried, is not avoided (SetBlocked, HoldOff), and is fresh enough for the
// read. If some of these backends are in the read's zone, only they are eligible. If more than half
// of all backends are avoided, the cause is probably not a single node. Pick then uses avoided
// backends too.
//
// seed belongs to the session and changes with every call. Sessions should start with different
// seeds. Pick does not allocate, lock or read the clock. It is safe for concurrent use with
// different seeds.
func (bal Balance) Pick(backends []*Backend, need *Need, seed *uint64) int {
	if len(backends) > MaxBackends {
		backends = backends[:MaxBackends]
	}
	*seed++
	if len(backends) == 0 {
		return -1
	}
	if i := bal.usual(backends, need, *seed); i >= 0 {
		return i
	}
	return bal.choose(backends, need, *seed)
}

// choose is Pick for all cases. There must be at least one backend.
func (bal Balance) choose(backends []*Backend, need *Need, seed uint64) int {
	c := choice{backends: backends, need: need, random: seed, turn: seed}
	best := c.first(bal)
	if best < 0 || len(backends) == 1 || (bal != Latency && c.idle(best)) {
		return best
	}
	other := c.draw(best)
	switch {
	case other < 0:
		return best
	case bal == Latency:
		best = c.faster(best, other)
	default:
		best = c.freer(best, other)
	}
	if bal == Random || c.idle(best) {
		return best
	}
	return c.relieve(bal, best)
}

// usual is a faster way to the result of Pick in the usual case:
// all backends have the same weight, no rule needs the time, and a backend drawn at random is
// eligible, and idle or the only one. Otherwise usual returns -1.
func (bal Balance) usual(backends []*Backend, need *Need, random uint64) int {
	if bal == RoundRobin || bal == Latency || need.MaxWeight != 1 || need.Now != 0 || need.Zone != "" {
		return -1
	}
	high, _ := bits.Mul64(mix(random+step), uint64(len(backends)))
	i := int(high)
	if b := backends[i]; (len(backends) > 1 && b.inflight.Load() != 0) || b.blocked.Load() || need.Tried.Has(i) || !b.suits(need) {
		return -1
	}
	return i
}

// first returns the first candidate for the read; -1 if no backend is eligible.
func (c *choice) first(bal Balance) int {
	if bal == RoundRobin {
		return c.inTurn()
	}
	return c.draw(-1)
}

// idle reports whether backend i has no statements under way.
func (c *choice) idle(i int) bool { return c.backends[i].inflight.Load() == 0 }

// maxCompared is the maximum number of backends that relieve looks at.
const maxCompared = 16

// relieve returns a backend that is less busy than backend best, or best if it finds none. While all
// backends are busy, the better of two random ones is often not the best one: statements would wait
// there although another backend has room.
func (c *choice) relieve(bal Balance, best int) int {
	n := len(c.backends)
	i := c.below(n)
	for range min(n, maxCompared) {
		if i++; i == n {
			i = 0
		}
		if c.freer(best, i) == best || (bal == Latency && !c.backends[i].sooner(c.backends[best])) || !c.mayRelieve(i) {
			continue
		}
		if best = i; c.idle(best) {
			break
		}
	}
	return best
}

// freer returns the backend with fewer statements under way in proportion to its weight. If both
// are equal, it returns the first one, which was drawn by weight.
func (c *choice) freer(first, second int) int {
	a, b := c.backends[first], c.backends[second]
	if b.inflight.Load()*int64(a.weight()) < a.inflight.Load()*int64(b.weight()) {
		return second
	}
	return first
}

// faster returns the backend where one more statement is likely to end sooner. In one of eight
// calls, it reduces the average latency of the other backend a little. Otherwise a node that was
// slow once would never be measured again.
func (c *choice) faster(first, second int) int {
	a, b := c.backends[first], c.backends[second]
	da, db := a.delay(), b.delay()
	if da == 0 || db == 0 {
		return c.freer(first, second)
	}
	winner, loser := first, b
	if db < da {
		winner, loser = second, a
	}
	if c.next()%8 == 0 {
		loser.forgive()
	}
	return winner
}
