package wait_test

import (
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/internal/wait"
)

func TestTasksRunTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		var met [2][]int64 // when each task ran, in ms after start
		run := func(task int, begin, every time.Duration) {
			time.Sleep(begin)
			for time.Since(start) < time.Second {
				time.Sleep(wait.Next(every))
				met[task] = append(met[task], time.Since(start).Milliseconds())
			}
		}
		go run(0, 13*time.Millisecond, 200*time.Millisecond)
		go run(1, 271*time.Millisecond, 400*time.Millisecond)
		time.Sleep(1200 * time.Millisecond)
		synctest.Wait()
		for task, want := range [2][]int64{{200, 400, 600, 800, 1000}, {400, 800, 1200}} {
			if !slices.Equal(met[task], want) {
				t.Errorf("task %d ran at %v ms, want %v", task, met[task], want)
			}
		}
	})
}

func TestNextIsMoreThanZero(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the fake clock begins at a multiple of all these periods
		for _, every := range []time.Duration{1, time.Millisecond, time.Second} {
			if got := wait.Next(every); got != every {
				t.Errorf("at a multiple: Next(%v) = %v, want %v", every, got, every)
			}
		}
	})
}

func TestBackoffDoublesUpToTheLongestPause(t *testing.T) {
	b := wait.Backoff{First: 3, Longest: 25}
	for failures, want := range map[int]time.Duration{-1: 3, 0: 3, 1: 6, 3: 24, 4: 25, 62: 25, 64: 25, math.MaxInt: 25} {
		if got := b.After(failures); got != want {
			t.Errorf("%+v.After(%d) = %d, want %d", b, failures, got, want)
		}
	}
}
