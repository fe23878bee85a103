package agent

import (
	"errors"
	"testing"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A step that keeps failing is repeated once a second and logged once. Another step is not delayed.
func TestAFailedStepIsRepeatedAfterAPause(t *testing.T) {
	tier.Quick(t)
	var last failure
	rejoin := attempt{stepRejoin, 2, failover.PhaseReady, "n1"}
	refused := errors.New("refused\nFATAL: at 12:00")
	var now time.Duration
	const ms = time.Millisecond
	for i, want := range []time.Duration{50 * ms, 100 * ms, 200 * ms, 400 * ms, 800 * ms, time.Second, time.Second} {
		if news := last.record(rejoin, refused, now, now); news != (i == 0) {
			t.Errorf("attempt %d: record returned %v", i+1, news)
		}
		if got := last.until - now; got != want {
			t.Errorf("attempt %d: pause = %v, want %v", i+1, got, want)
		}
		if last.record(rejoin, errTooSoon, now, now) || last.until != now+want {
			t.Errorf("attempt %d: a skipped attempt was counted", i+1)
		}
		now = last.until
	}
	if !last.record(rejoin, errors.New("another reason"), now, now) {
		t.Error("a failure with a new reason was not reported")
	}
	another := attempt{stepRejoin, 3, failover.PhaseReady, "n1"}
	last.record(another, refused, now, now)
	if got := last.until - now; got != firstPause {
		t.Errorf("first pause in a new epoch = %v, want %v", got, firstPause)
	}
	last.record(another, refused, now, now+10*time.Second)
	if got := last.until - now; got != 20*time.Second {
		t.Errorf("an attempt of 10s is repeated %v after its start, want 20s", got)
	}
	last.record(another, refused, now, now+10*time.Minute)
	if got := last.until - now; got != 11*time.Minute {
		t.Errorf("an attempt of 10m is repeated %v after its start, want 11m", got)
	}
	if last.record(another, nil, now, now); last != (failure{}) {
		t.Errorf("failure after a success = %+v, want none", last)
	}
}
