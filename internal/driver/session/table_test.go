package session

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestNoTimerForNamedSessionsRunsAfterClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := NewTable(time.Minute)
		n.Get("before", time.Now())
		n.Close()
		n.Get("after", time.Now())
		time.Sleep(time.Hour)
		if got := n.Len(); got != 2 {
			t.Errorf("%d sessions an hour after close, want both, because no timer removes them", got)
		}
	})
}

func TestTheTimerEndsWithTheLastSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := NewTable(time.Minute)
		n.Get("user", time.Now())
		time.Sleep(4 * time.Minute)
		if n.Len() != 0 || n.armed.Load() {
			t.Errorf("%d sessions long after their timeout, want none; the timer runs: %v", n.Len(), n.armed.Load())
		}
	})
}
