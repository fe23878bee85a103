package speed

import "time"

// A Pace derives the limits of a node's groups from their times. It is not safe for concurrent use.
type Pace struct {
	trip   *Trip
	excess time.Duration // about the median time of a group beyond the round trip
	alone  time.Duration // the average of that for a read without a group
	cost   time.Duration // time of one read in a group; closer to the lowest measurements than to their average
}

// NewPace returns the pace for a node with this round trip. It expects slow reads, because new server processes fill their caches.
func NewPace(trip *Trip) Pace {
	return Pace{trip: trip, excess: Noticeable / 2, alone: leastSlack, cost: groupTime / 8}
}

const (
	// groupTime is the time that the server should need for a full group.
	groupTime = 2 * time.Millisecond
	// largestGroup is the maximum number of reads in a group. More would hardly save time.
	largestGroup = 64
	// leastSlack is the least time for which a group waits beyond a round trip.
	leastSlack = 3 * time.Millisecond
	// MostSlack is the longest such time.
	MostSlack = 20 * time.Millisecond
	// fewestLanes is the number of groups that may always run at the same time.
	fewestLanes = 4
	// costPerLane is half of the processor time that a client needs for a read with its own round trip.
	costPerLane = 10 * time.Microsecond
)

// SawAlone records the time of a read without a group. Most reads are fast or slow, but some are neither. On an overloaded
// machine all reads take long now and then, which says nothing about their texts.
func (p *Pace) SawAlone(took time.Duration) (fast, slow bool) {
	beyond, noise := max(took-p.trip.Shortest(), 0), p.trip.Noise()
	limit := 4*noise + min(leastSlack+5*p.alone, 2*MostSlack)
	p.alone += (min(beyond, limit) - p.alone) / 256
	return beyond <= noise+Noticeable, beyond > limit
}

// SawGroup records the time of a group with n reads.
func (p *Pace) SawGroup(took time.Duration, n int) {
	excess := max(min(took, p.Limit())-p.trip.Shortest(), 0)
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

// Limit returns the time after which a group gives up.
func (p *Pace) Limit() time.Duration {
	return p.trip.Shortest() + 4*p.trip.Noise() + min(leastSlack+4*p.excess, MostSlack)
}

// Width returns the number of reads in a full group.
func (p *Pace) Width() int { return int(min(max(groupTime/max(p.cost, 1), 2), largestGroup)) }

// Lanes returns how many groups that are not full may run at the same time, for a client with procs
// processors. Fewer groups are larger, which saves system calls on both sides, but they use fewer processors
// of the server. This number lets the server answer twice as many reads as the client could send alone.
func (p *Pace) Lanes(procs int) int { return max(procs*int(p.cost)/int(costPerLane), fewestLanes) }
