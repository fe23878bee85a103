package nodes

import "time"

// A pollPlan says when to ask a replica for a position that reads wait for. Each poll is a statement on the replica, so the
// first one is sent when it will probably succeed. Times are counted from the beginning of a wait. The zero value asks at once.
type pollPlan struct {
	first  time.Duration // about two of three waits end with a poll at this time
	inARow int           // how many of the last waits have ended by then
}

// longestPlannedPause is the longest time for which reads do not notice that a long lag has ended.
const longestPlannedPause = 100 * time.Millisecond

// next returns the time of the next poll. last is that of the last one, and usual the median of the waits that needed several. Before
// the end of the wait, the pauses become shorter.
func (p *pollPlan) next(last, usual, end time.Duration) time.Duration {
	at := min(p.first, max(last, 0)+longestPlannedPause)
	if last >= p.first {
		at = last + min(max(last/4, usual/2), longestPollPause)
	}
	if at > end-end/16 {
		at = min(at, (max(last, 0)+end)/2)
	}
	return max(at, last+PollPause)
}

// ended takes the result of a wait whose last poll was at the given time. late means that one at the time first was in vain.
func (p *pollPlan) ended(at time.Duration, late bool) {
	if late {
		p.first, p.inARow = min(max(p.first+p.first/4, PollPause), at), 0
		return
	}
	p.inARow++
	p.first -= p.first >> max(3-p.inARow/3, 1)
	if at >= longestPlannedPause {
		p.first = min(p.first, at)
	}
	if p.first < PollPause {
		p.first = 0
	}
}
