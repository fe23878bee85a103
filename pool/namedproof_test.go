package pool

import (
	"bytes"
	"testing"
)

// refusalsOf returns how many calls are refused by the sessions of a pooler, which take turns.
func refusalsOf(calls, sessions int, keep bool) (refusals int) {
	var p namedProof
	has, turn := make([]bool, sessions), 0
	accepts := func(out *outbox) bool {
		turn = (turn + 1) % sessions
		ok := has[turn] || bytes.HasPrefix(out.buf, p.parse)
		has[turn], out.buf = ok && keep, nil
		return ok
	}
	for range calls {
		var out outbox
		p.bind(&out, func() string { return "SELECT 1" })
		p.complete(&out, 1)
		p.missed = !accepts(&out)
		if p.ended(&out) {
			refusals++
			accepts(&out)
		}
	}
	return refusals
}

func TestSessionsRarelyRefuseTheProof(t *testing.T) {
	for name, tt := range map[string]struct {
		sessions int
		keep     bool
		most     int
	}{
		"one session":                  {1, true, 0},
		"a few sessions":               {4, true, 1},
		"many sessions":                {500, true, 10},
		"reset after each transaction": {4, false, 15},
	} {
		if got := refusalsOf(100_000, tt.sessions, tt.keep); got > tt.most {
			t.Errorf("%s: %d of 100,000 calls were refused, want at most %d", name, got, tt.most)
		}
	}
}
