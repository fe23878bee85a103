package logical

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAHoldGivesUpACopyThatIsStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h hold
		check := func(when string, own, wanted uint32, feedback bool, want uint32) {
			if got := h.needed(own, wanted, feedback); got != want {
				t.Errorf("%s: needed(%d, %d, %t) = %d, want %d", when, own, wanted, feedback, got, want)
			}
		}
		check("without slots", 0, 0, false, 0)
		check("before the copy", 0, 700, false, 700)
		check("beside a stopped consumer", 700, 700, false, 700)
		time.Sleep(2 * holdLimit)
		check("when the consumer has returned", 700, 800, false, 700)
		time.Sleep(holdLimit + time.Second)
		check("when the copy is stuck, with feedback", 700, 900, true, 700)
		check("when the copy is stuck", 700, 900, false, 900)
		check("when the copy moves again", 750, 900, false, 750)
	})
}

func TestAHoldProvesWhatTheOriginalsHadWhenItBegan(t *testing.T) {
	var h hold
	for _, step := range []struct {
		when                 string
		xmin, original, want uint32
	}{
		{"without originals", 700, 0, 0},
		{"behind the original", 700, 800, 800},
		{"when the original has moved on", 750, 900, 800},
		{"when the copy has passed the proof", 850, 950, 850},
		{"when the original is gone", 860, 0, 860},
	} {
		h.xmin = step.xmin
		h.prove(step.original)
		if h.proven != step.want {
			t.Errorf("%s: proven = %d, want %d", step.when, h.proven, step.want)
		}
	}
}

func TestATransactionGetsItsEpoch(t *testing.T) {
	for _, c := range []struct {
		xid        uint32
		near, want uint64
	}{{700, 800, 700}, {700, 3<<32 + 800, 3<<32 + 700}, {1<<32 - 5, 3<<32 + 800, 3<<32 - 5}} {
		if got := withEpoch(c.xid, c.near); got != c.want {
			t.Errorf("withEpoch(%d, %#x) = %#x, want %#x", c.xid, c.near, got, c.want)
		}
	}
}

func TestOnlyALastingHoldOfTheVacuumIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w vacuumWatch
		for _, moving := range []string{"701", "702", "703"} {
			if got := w.problems(); len(got) > 0 {
				t.Fatalf("too early: %v", got)
			}
			time.Sleep(longVacuumHold / 2)
			w.note([]vacuumHolder{{Xmin: moving}, {Slot: HoldPrefix + "n2", CatalogOnly: true, Xmin: "700"}})
		}
		const want = "a logical slot on the replica n2 holds back the vacuum of the catalog at transaction 700"
		if got := w.problems(); len(got) != 1 || got[0].What != want {
			t.Errorf("problems() = %v, want one: %s", got, want)
		}
	})
}
