package wait

import "time"

// A Backoff describes pauses that double after each failure.
type Backoff struct {
	First   time.Duration // the first pause; not negative
	Longest time.Duration // the limit of all pauses
}

// After returns First, doubled once for each failure, and at most Longest. It does not overflow.
// A negative count is the same as zero.
func (b Backoff) After(failures int) time.Duration {
	failures = max(failures, 0)
	if b.First > b.Longest>>failures {
		return b.Longest
	}
	return b.First << failures
}
