package driver_test

import (
	"context"
	"runtime"
	"slices"
	"testing"
	"time"
)

// gauge is the resource use of this process at one moment.
type gauge struct {
	goroutines int
	heap       int // bytes in use after a garbage collection
	sockets    int
}

// gauges are repeated measurements of the resource use.
type gauges struct {
	taken []gauge
}

// run measures until the context ends.
func (g *gauges) run(until context.Context, every time.Duration) {
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			g.taken = append(g.taken, takeGauge())
		case <-until.Done():
			return
		}
	}
}

func takeGauge() gauge {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return gauge{goroutines: runtime.NumGoroutine(), heap: int(m.HeapAlloc), sockets: sockets()}
}

// settled is the shortest test duration with which all pools are full after the first third of the
// test. In a shorter test the resource use still grows later.
const settled = 5 * time.Minute

// These limits hold in tests of any duration, because the pools have a maximum size.
const (
	mostGoroutines = 1000
	mostHeap       = 100 << 20
	mostSockets    = 500
)

// flat() fails the test if the use of a resource has grown too much between the first and the last
// third of the measurements. If long is false, it only compares the last third with the fixed
// limits.
func (g *gauges) flat(t testing.TB, long bool) {
	t.Helper()
	third := len(g.taken) / 3
	if third == 0 {
		t.Error("the resource use was never measured")
		return
	}
	for _, of := range []struct {
		name  string
		value func(gauge) int
		leave int // allowed growth beyond 25 %
		most  int
	}{
		{"goroutines", func(g gauge) int { return g.goroutines }, 30, mostGoroutines},
		{"bytes of heap", func(g gauge) int { return g.heap }, 4 << 20, mostHeap},
		{"sockets", func(g gauge) int { return g.sockets }, 20, mostSockets},
	} {
		first, last := median(g.taken[:third], of.value), median(g.taken[len(g.taken)-third:], of.value)
		t.Logf("FIGURES soak: %s: %d in the first third, %d in the last (medians)", of.name, first, last)
		limit := of.most
		if long {
			limit = first + first/4 + of.leave
		}
		if last > limit {
			t.Errorf("%s grew from %d to %d, want at most %d", of.name, first, last, limit)
		}
	}
}

func median(taken []gauge, value func(gauge) int) int {
	values := make([]int, len(taken))
	for i, g := range taken {
		values[i] = value(g)
	}
	slices.Sort(values)
	return values[len(values)/2]
}
