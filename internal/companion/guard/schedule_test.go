package guard

import (
	"testing"
	"time"
)

func TestTheGuardActsWhenTheLeaseHasEnded(t *testing.T) {
	const s = time.Second
	primary := Orders{Now: 10 * s, Silence: s, WritesUntil: 12 * s}
	cutOff := Orders{Now: 10 * s, Silence: s, WritesUntil: 9 * s, RefuseWrites: true}
	expired := Orders{Now: 10 * s, Silence: s, WritesUntil: 1}
	standby := Orders{Now: 10 * s, Silence: 5 * s, Upstream: "host=db1"}
	for name, tt := range map[string]struct {
		orders   Orders
		orphaned bool
		task     task
		due      time.Duration
	}{
		"a primary, at the end of its lease":                                {primary, false, taskRefuseWrites, 12 * s},
		"a primary whose companion has ended":                               {primary, true, taskRefuseWrites, 12 * s},
		"a primary without a lease, as soon as its companion is silent":     {expired, false, taskRefuseWrites, 11 * s},
		"a primary without a lease whose companion has ended":               {expired, true, taskRefuseWrites, 1},
		"a primary that is cut off":                                         {cutOff, false, taskRefuseWrites, 0},
		"a standby, when its companion is silent":                           {standby, false, taskUpstream, 15 * s},
		"a standby whose companion has ended: its port refuses connections": {standby, true, taskNone, 0},
		"a server without a role":                                           {Orders{Now: 10 * s, Silence: s}, false, taskNone, 0},
	} {
		t.Run(name, func(t *testing.T) {
			var w watch
			w.hear(tt.orders, 10*s)
			w.orphaned = tt.orphaned
			if what, due := w.next(); what != tt.task || due != tt.due {
				t.Errorf("next() = %q at %v, want %q at %v", what, due, tt.task, tt.due)
			}
		})
	}
}

// On systems other than Linux, two processes have different clocks.
func TestTheGuardTranslatesTimes(t *testing.T) {
	const s = time.Second
	var w watch
	w.hear(Orders{Now: 10 * s, WritesUntil: 12 * s}, 103*s) // the orders were 3 s in transit
	w.hear(Orders{Now: 11 * s, WritesUntil: 13 * s}, 101*s)
	if _, due := w.next(); due != 103*s {
		t.Errorf("next() is due at %v, want 103s", due)
	}
}

func TestACompanionThatWasFrozenWithTheGuardGetsTimeOnce(t *testing.T) {
	const s = time.Second
	var w watch
	w.hear(Orders{Now: 10 * s, Silence: s, WritesUntil: 12 * s}, 10*s)
	if w.excuse(12*s, 12*s+lateness/2) {
		t.Error("excuse() after a short delay = true, want false")
	}
	if !w.excuse(12*s, 60*s) {
		t.Error("excuse() after a freeze = false, want true")
	}
	if _, due := w.next(); due != 61*s {
		t.Errorf("after a freeze, next() is due at %v, want 1m1s", due)
	}
	if w.excuse(61*s, 70*s) {
		t.Error("the second excuse() = true, want false")
	}
}
