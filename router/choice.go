package router

import "math/bits"

// draws is the number of random draws before all backends are checked.
const draws = 12

// choice contains the state of one call of [Balance.Pick].
//
// Pick usually checks only one or two backends, however many there are. If they are busy, it checks
// up to maxCompared more. It draws backends at random until one is eligible, so that all eligible
// ones have equal chances. A backend with a lower weight is accepted less often. If all draws fail,
// survey finds all eligible backends.
type choice struct {
	backends []*Backend
	need     *Need
	random   uint64 // state of the random generator
	turn     uint64 // the session's counter for round robin

	surveyed bool
	eligible Set // valid if surveyed is set
	total    int // total weight of eligible; valid if surveyed is set
	uneven   bool

	panicked panicked
	heaviest int // highest weight; 0 if not known yet
}

// panicked records whether more than half of the backends are avoided. Pick then chooses avoided
// backends too.
type panicked uint8

const (
	panicUnknown panicked = iota
	panicNo
	panicYes
)

// next returns random bits (splitmix64).
func (c *choice) next() uint64 {
	c.random += step
	return mix(c.random)
}

// step is the distance between two states of the random generator.
const step = 0x9E3779B97F4A7C15

// mix returns the random bits for a state.
func mix(z uint64) uint64 {
	z = (z ^ z>>30) * 0xBF58476D1CE4E5B9
	z = (z ^ z>>27) * 0x94D049BB133111EB
	return z ^ z>>31
}

// below returns a random number less than n, which must be positive.
func (c *choice) below(n int) int {
	high, _ := bits.Mul64(c.next(), uint64(n))
	return int(high)
}

// inTurn returns the next backend in turn. If this backend is not eligible, inTurn draws another
// one.
func (c *choice) inTurn() int {
	if c.evenWeights() {
		if i := int(c.turn % uint64(len(c.backends))); c.accepts(i) {
			return i
		}
		return c.draw(-1)
	}
	c.survey()
	if c.total == 0 {
		return -1
	}
	return c.at(int(c.turn % uint64(c.total)))
}

// draw returns the index of an eligible backend, or -1 if there is none. Chances are proportional
// to weights. The caller can exclude one backend by its index; -1 excludes none.
func (c *choice) draw(not int) int {
	if !c.surveyed {
		for range draws {
			i := c.below(len(c.backends))
			if i != not && c.accepts(i) && c.acceptsWeight(i) {
				return i
			}
		}
		c.survey()
	}
	if not >= 0 && c.eligible.Has(not) {
		c.eligible.remove(not)
		c.total -= c.backends[not].weight()
	}
	if c.total <= 0 {
		return -1
	}
	return c.at(c.below(c.total))
}

// at returns the eligible backend at position r, where each backend takes as many positions as
// its weight.
func (c *choice) at(r int) int {
	if !c.uneven {
		return c.eligible.nth(r)
	}
	for i, b := range c.backends {
		if !c.eligible.Has(i) {
			continue
		}
		if r -= b.weight(); r < 0 {
			return i
		}
	}
	return -1
}

// accepts reports whether backend i is eligible. During its slow start, the result is random.
func (c *choice) accepts(i int) bool {
	b := c.backends[i]
	return (c.need.Zone == "" || b.Zone == c.need.Zone) && c.fits(i) && c.lucky(b)
}

// mayRelieve reports whether backend i may take a statement from a busy one. It must be eligible,
// and not in its slow start. A backend in its slow start is often the least busy one, and would get
// every statement.
func (c *choice) mayRelieve(i int) bool {
	switch {
	case c.backends[i].ramp(c.need.Now) < rampScale:
		return false
	case c.surveyed:
		return c.eligible.Has(i)
	default:
		return c.accepts(i)
	}
}

// fits reports whether backend i may answer the read, whatever its zone is.
func (c *choice) fits(i int) bool {
	b := c.backends[i]
	return !c.need.Tried.Has(i) && b.suits(c.need) && (!b.avoided(c.need.Now) || c.panics())
}

// lucky reports whether a backend takes part. During its slow start, the result is random.
func (c *choice) lucky(b *Backend) bool {
	chance := b.ramp(c.need.Now)
	return chance == rampScale || c.next()%rampScale < chance
}

// acceptsWeight decides at random whether backend i is accepted, with a chance in proportion to
// its weight.
func (c *choice) acceptsWeight(i int) bool {
	if c.evenWeights() {
		return true
	}
	return c.below(c.heaviest) < c.backends[i].weight()
}

// evenWeights reports whether all weights are 1, which is the usual case.
func (c *choice) evenWeights() bool {
	if c.heaviest == 0 {
		c.heaviest = max(c.need.MaxWeight, 1)
		if c.need.MaxWeight == 0 {
			c.heaviest = MaxWeight(c.backends)
		}
	}
	return c.heaviest == 1
}

// MaxWeight returns the highest weight among the backends, at least 1.
func MaxWeight(backends []*Backend) int {
	heaviest := 1
	for _, b := range backends {
		heaviest = max(heaviest, b.Weight)
	}
	return heaviest
}

// panics reports whether more than half of the backends are avoided. It looks at all backends, so
// call it only if an avoided backend was drawn.
func (c *choice) panics() bool {
	if c.panicked == panicUnknown {
		away := 0
		for _, b := range c.backends {
			if b.avoided(c.need.Now) {
				away++
			}
		}
		c.panicked = panicNo
		if 2*away > len(c.backends) {
			c.panicked = panicYes
		}
	}
	return c.panicked == panicYes
}

// survey finds all eligible backends.
func (c *choice) survey() {
	var near, far Set
	for i, b := range c.backends {
		switch {
		case !c.fits(i):
		case b.Zone == c.need.Zone:
			near.Add(i)
		default:
			far.Add(i)
		}
	}
	switch {
	case c.need.Zone == "":
		near.join(&far)
	case near == Set{}:
		near = far
	}
	c.eligible, c.surveyed = near, true
	c.skipSlowStarts()
}

// skipSlowStarts makes some backends ineligible at random, if they are in their slow start. If no eligible one
// would be left, it changes nothing. Then it adds up the weights of the remaining backends.
func (c *choice) skipSlowStarts() {
	lucky := c.eligible
	left := 0
	for i, b := range c.backends {
		if !c.eligible.Has(i) {
			continue
		}
		if c.lucky(b) {
			left++
		} else {
			lucky.remove(i)
		}
	}
	if left > 0 {
		c.eligible = lucky
	}
	for i, b := range c.backends {
		if c.eligible.Has(i) {
			c.total += b.weight()
			c.uneven = c.uneven || b.weight() != 1
		}
	}
}
