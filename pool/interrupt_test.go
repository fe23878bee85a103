package pool

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

// hang sends a statement that the server does not answer, and returns when and why Next gave up.
func (w *wired) hang(ctx context.Context, p *Prepared) (time.Duration, error) {
	w.Helper()
	w.node.Inject(insert, 1, pgfake.Fault{Hang: true})
	begun := time.Now()
	w.NewCall().Main = p
	err := w.Send(ctx)
	if err == nil {
		err = w.Drain(ctx)
	}
	return time.Since(begun), err
}

func TestALimitPassesOnTimeWhateverCameBefore(t *testing.T) {
	errLate, errEarlier := errors.New("late"), errors.New("an earlier limit")
	for name, tt := range map[string]struct {
		earlier, pause time.Duration // an earlier limit, and the time until the next one
		removed        bool          // whether Unlimit is called for the earlier limit
	}{
		"no earlier limit":              {},
		"the same limit, a moment ago":  {10 * time.Second, 3 * time.Second, true},
		"the same limit, long ago":      {10 * time.Second, time.Minute, true},
		"a longer limit":                {time.Hour, time.Second, true},
		"a limit that is still running": {2 * time.Second, time.Second, false},
		"a limit that has passed":       {time.Second, 2 * time.Second, false},
	} {
		t.Run(name, func(t *testing.T) {
			onWire(t, func(w *wired) {
				p := w.prepare(insert)
				if tt.earlier > 0 {
					w.Limit(tt.earlier, errEarlier)
				}
				if tt.removed {
					w.Unlimit()
				}
				time.Sleep(tt.pause)
				synctest.Wait() // for the timer of the earlier limit
				w.Limit(10*time.Second, errLate)
				if took, err := w.hang(w.Context(), p); took != 10*time.Second || !errors.Is(err, errLate) {
					w.Errorf("the call ended after %v with %v, want 10s and %v", took, err, errLate)
				}
				w.Unlimit()
				if err := w.Restore(w.Context(), nil); err != nil {
					w.Errorf("Restore() after Unlimit = %v, want nil", err)
				}
			})
		})
	}
}

func TestARemovedLimitInterruptsNothing(t *testing.T) {
	onWire(t, func(w *wired) {
		p := w.prepare(insert)
		w.Limit(time.Second, errors.New("late"))
		w.Unlimit()
		ctx, cancel := context.WithTimeout(w.Context(), time.Minute)
		defer cancel()
		if took, err := w.hang(ctx, p); took != time.Minute || !errors.Is(err, context.DeadlineExceeded) {
			w.Errorf("the call ended after %v with %v, want the context's timeout after 1m", took, err)
		}
	})
}

// The whole answer arrives in one read, and the context ends after the first row. So the call ends
// without an error, and the interrupt may run after that.
func TestALateInterruptDoesNotEndTheNextCall(t *testing.T) {
	onWire(t, func(w *wired) {
		p := w.prepare(many)
		for range 100 {
			ctx, cancel := context.WithCancel(w.Context())
			w.NewCall().Main = p
			if err := w.Send(ctx); err != nil {
				w.Fatal(err)
			}
			for event := EventRow; event != EventEnd; {
				var err error
				if event, err = w.Next(ctx); err != nil {
					w.Fatal(err)
				}
				cancel()
			}
			cancel()
			if _, rows := w.call(func(c *Call) { c.Main = p }); rows != 3 {
				w.Fatalf("the next call returned %d rows, want 3", rows)
			}
		}
	})
}
