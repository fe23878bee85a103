package nodes

import "time"

// A pollPlan says when to ask a replica for a position that reads wait for. Each poll is a statement on the replica, so the
// first one is sent when it will probably succeed. Times are counted from the beginning of a wait. The zero value asks at once.
type pollPlan struct {
	first time.Duration // about two of three waits end with a poll at this time
}

// next returns the time of the next poll. last is that of the last one, and usual the median of the waits that needed several.
func (p *pollPlan) next(last, usual time.Duration) time.Duration {
	if last < p.first {
		return max(p.first, last+PollPause)
	}
	return max(usual, last+min(max(last/4, PollPause), longestPollPause))
}

// ended takes the result of a wait. late means that the poll at the time first was in vain.
func (p *pollPlan) ended(late bool, usual time.Duration) {
	switch {
	case late:
		p.first = max(min(p.first+p.first/4, usual+usual/4), PollPause)
	case p.first > PollPause:
		p.first -= p.first / 8
	default:
		p.first = 0
	}
}
