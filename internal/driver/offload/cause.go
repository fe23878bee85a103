package offload

import (
	"sync"
	"time"
)

// A Cause says what keeps one read on the primary, and what would move it. It has no data of the application.
type Cause struct {
	Text   string // reads with the same text are added up, so it has no figure that varies
	Remedy string
	Table  string // whose write the replicas lack; "" if the cause is no single table
	Detail string // continues Text for this read
}

// String returns the text with its detail.
func (c Cause) String() string { return c.Text + c.Detail }

// Or returns c with a further remedy after its own.
func (c Cause) Or(remedy string) Cause {
	if c.Remedy != "" && remedy != "" {
		c.Remedy += "; or "
	}
	c.Remedy += remedy
	return c
}

// Unproven is the cause of reads on the primary while the replicas prove nothing.
const Unproven = "no replica has proved a position yet, which after its start needs a new commit"

// LongLag is the lag of the replicas from which waiting for them is no remedy.
const LongLag = time.Second

// CatchUpFor returns a round value of the key catch_up that leaves room for twice the lag.
func CatchUpFor(lag time.Duration) time.Duration {
	for _, ms := range []int{20, 50, 100, 200, 500, 1000} {
		if catchUp := time.Duration(ms) * time.Millisecond; catchUp >= 2*lag {
			return catchUp
		}
	}
	return 2 * LongLag
}

// A Peak is the highest recent lag, so that all remedies name the same catch_up. The zero value is ready for use, and it is safe
// for concurrent use.
type Peak struct {
	mu  sync.Mutex
	lag time.Duration // guarded by mu
	at  time.Time     // guarded by mu
}

// With returns the peak, including lag. A peak holds for a minute.
func (p *Peak) With(lag time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if lag >= p.lag || time.Since(p.at) > time.Minute {
		p.lag, p.at = lag, time.Now()
	}
	return p.lag
}
