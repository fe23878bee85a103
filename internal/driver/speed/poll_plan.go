package speed

import "time"

// A pollPlan says when to ask a replica for a position that reads wait for. Each poll is a statement on the replica, so the
// first one is sent when it will probably succeed. Times are counted from the beginning of a wait. The zero value asks at once.
type pollPlan struct {
	first  time.Duration // about two of three waits end with a poll at this time
	inARow int           // how many of the last waits have ended by then
}

// Times between two queries to a replica.
const (
	PollPause           = 500 * time.Microsecond // the shortest
	longestPollPause    = 25 * time.Millisecond
	longestPlannedPause = 100 * time.Millisecond // the longest time for which reads do not notice that a long lag has ended
)

// NextPollOfWait returns the time of the next poll for a wait with the given end. last is that of the last one. Before
// the end of the wait, the pauses become shorter.
func (d *Delay) NextPollOfWait(last, end time.Duration) time.Duration {
	at := min(d.first, max(last, 0)+longestPlannedPause)
	if last >= d.first {
		at = last + min(max(last/4, d.Usual()/2), longestPollPause)
	}
	if at > end-end/16 {
		at = min(at, (max(last, 0)+end)/2)
	}
	return max(at, last+PollPause)
}

// WaitEnded takes the times of the poll that has ended a wait, and of the last one that was in vain, which is negative if there was none.
func (p *pollPlan) WaitEnded(at, inVainAt time.Duration) {
	if inVainAt >= p.first {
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
