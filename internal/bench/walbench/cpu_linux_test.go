package walbench

import (
	"os"
	"testing"
)

func TestSchedulerTimeAgreesWithStatTime(t *testing.T) {
	for range 200_000_000 / 1000 {
		_ = median([]float64{3, 1, 2})
	}
	exact, err := schedulerTime(os.Getpid())
	if err != nil {
		t.Log("this kernel has no scheduler statistics:", err)
		return
	}
	coarse, err := statTime(os.Getpid())
	if err != nil {
		t.Fatal(err)
	}
	// The two values differ a little: only statTime includes threads that have ended, and time
	// passes between the two calls.
	if exact <= 0 || coarse > exact*3/2+1e9 || exact > coarse*3/2+1e9 {
		t.Errorf("schedulerTime = %v, statTime = %v, want similar values", exact, coarse)
	}
	if n, err := memoryOf(os.Getpid()); err != nil || n < 1<<20 {
		t.Errorf("memoryOf = %d, %v, want a megabyte or more", n, err)
	}
}
