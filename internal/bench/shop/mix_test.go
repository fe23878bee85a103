package shop

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestRoundHasTheMixAndTheRate(t *testing.T) {
	tier.Quick(t)
	const rate, round = 500, 3
	var requests, writes, afterWrite int
	for _, p := range schedule(rand.New(rand.NewPCG(1, 2)), rate, round) {
		if from, to := 6*time.Second-jitter, 8*time.Second+jitter; p.due < from || p.due > to {
			t.Errorf("a page is due at %v, want %v to %v", p.due, from, to)
		}
		for _, a := range p.actions {
			requests += len(a.steps)
			afterWrite += len(a.steps) - 1
			if a.writes {
				writes++
			}
		}
	}
	if requests != roundSize || writes != 100 || afterWrite != 27 {
		t.Errorf("%d requests, %d writes, %d reads after a write; want %d, 100, 27", requests, writes, afterWrite, roundSize)
	}
}
