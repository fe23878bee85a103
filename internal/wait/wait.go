package wait

import (
	"context"
	"time"
)

// For waits for d. If ctx ends first, it returns the cause.
func For(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Until calls the function done at once and then at each interval, until it returns true or an
// error. If ctx ends first, Until returns the cause. The first call is made even if ctx has ended, so
// a nil result does not mean that ctx is alive: do not use Until as the condition of a loop.
func Until(ctx context.Context, interval time.Duration, done func() (bool, error)) error {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		if ok, err := done(); ok || err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// Every calls the function do at each multiple of period, as in [Next], until ctx ends. It returns
// the cause.
func Every(ctx context.Context, period time.Duration, do func()) error {
	tick := time.NewTimer(Next(period))
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			tick.Reset(Next(period))
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		do()
	}
}

// Next returns the time until the Unix time is a multiple of period. The result is more than zero,
// and at most period. Tasks that wait for such moments run together, so an idle process wakes up
// less often. Each wake-up costs 30 to 150 µs on a small virtual machine.
func Next(period time.Duration) time.Duration {
	return period - time.Duration(time.Now().UnixNano()%int64(period))
}
