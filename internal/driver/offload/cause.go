package offload

import "time"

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

// LongLag is the lag of the replicas from which waiting for them is no remedy.
const LongLag = time.Second

// CatchUpFor returns a round value of the key catch_up that leaves room for twice the lag.
func CatchUpFor(lag time.Duration) time.Duration {
	for _, ms := range []time.Duration{20, 50, 100, 200, 500, 1000} {
		if ms*time.Millisecond >= 2*lag {
			return ms * time.Millisecond
		}
	}
	return 2 * LongLag
}
