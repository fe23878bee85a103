package share

import "time"

// A pace has the measured times of one node, and derives the limits of its groups from them.
type pace struct {
	known  bool          // whether trip was measured
	trip   time.Duration // the shortest empty round trip
	noise  time.Duration // what an average one takes longer, because of the network or a busy machine
	excess time.Duration // about the median time of a group beyond trip
	alone  time.Duration // the average of that for a read without a group
	cost   time.Duration // time of one read in a group; closer to the lowest measurements than to their average
}

const (
	// groupTime is the time that the server should need for a full group.
	groupTime = 2 * time.Millisecond
	// largestGroup is the maximum number of reads in a group. More would hardly save time.
	largestGroup = 64
	// leastSlack and mostSlack bound the time for which a group waits, beyond an empty round trip.
	leastSlack, mostSlack = 3 * time.Millisecond, 20 * time.Millisecond
	// fewestLanes is the number of groups that may always run at the same time.
	fewestLanes = 4
	// costPerLane is half of the processor time that a client needs for a read with its own round trip.
	costPerLane = 10 * time.Microsecond
)

// sawTrips records a measurement of empty round trips. One that is much slower than the last has little effect.
func (p *pace) sawTrips(shortest, average time.Duration) {
	if !p.known { // the first reads are slow, because new server processes fill their caches
		*p = pace{known: true, trip: shortest, noise: average - shortest, excess: fastTime / 2, alone: leastSlack, cost: groupTime / 8}
		return
	}
	p.trip = min(shortest, 2*p.trip+fastTime/10)
	p.noise += (min(average-p.trip, 4*p.noise+fastTime) - p.noise) / 2
}

// fast returns the longest time of a fast read.
func (p *pace) fast() time.Duration { return p.trip + p.noise + fastTime }

// sawAlone records the time of a read without a group, and reports whether it was slow. On an overloaded
// machine all reads take long now and then, which says nothing about their texts.
func (p *pace) sawAlone(took time.Duration) (slow bool) {
	limit := p.trip + 4*p.noise + min(leastSlack+5*p.alone, 2*mostSlack)
	p.alone += (max(min(took, limit)-p.trip, 0) - p.alone) / 256
	return took > limit
}

// sawGroup records the time of a group with n reads.
func (p *pace) sawGroup(took time.Duration, n int) {
	excess := max(min(took, p.limit())-p.trip, 0)
	// With an average, frequent slow reads would raise the limit until their groups wait for them.
	step := p.excess/32 + time.Microsecond
	p.excess += min(max(excess-p.excess, -step), step)
	// Waiting for a processor makes many measurements too high, above all those of small groups, and none too low.
	if cost := excess / time.Duration(n); cost < p.cost {
		p.cost -= (p.cost - cost) * time.Duration(min(n, 8)) / 8
	} else {
		p.cost += (min(cost, 2*p.cost+costPerLane) - p.cost) * time.Duration(n) / 1024
	}
}

// limit returns the time after which a group gives up.
func (p *pace) limit() time.Duration {
	return p.trip + 4*p.noise + min(leastSlack+4*p.excess, mostSlack)
}

// width returns the number of reads in a full group.
func (p *pace) width() int { return int(min(max(groupTime/max(p.cost, 1), 2), largestGroup)) }

// lanes returns how many groups that are not full may run at the same time, for a client with procs
// processors. Fewer groups are larger, which saves system calls on both sides, but they use fewer processors
// of the server. This number lets the server answer twice as many reads as the client could send alone.
func (p *pace) lanes(procs int) int { return max(procs*int(p.cost)/int(costPerLane), fewestLanes) }
