package sidebyside

import (
	"context"
	"errors"
	"fmt"
	"runtime/pprof"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A Contestant is one of the ways that are compared.
type Contestant struct {
	Name string
	// Do executes one operation. The parameter i is the number of the contestant's operation in the
	// whole race, so that all contestants can run the same mix of operations. All clients of the race
	// call Do concurrently.
	Do func(ctx context.Context, i int) error
	// Before is called before each operation, unless it is nil. Its time counts for all figures
	// except the latency.
	Before func(ctx context.Context, i int) error
	// Untimed reports whether the latency of an operation is left out. It may be nil.
	Untimed func(i int) bool
	// Around wraps each turn after the warm-up, unless it is nil. It must call turn once. Its own time
	// counts for no figure.
	Around func(ctx context.Context, turn func() error) error
}

// A Race is a comparison of contestants, for example of drivers.
type Race struct {
	Contestants []Contestant  // the first one is the baseline
	Clients     int           // number of concurrent goroutines
	Slice       time.Duration // approximate duration of one turn
	Duration    time.Duration // approximate duration of the race without the warm-up
	Latency     bool          // measure the duration of every operation too
	Meter       Meter         // the zero Meter measures this process
}

// minSlices is the minimum number of slices for each contestant, so that a median makes sense.
const minSlices = 5

// Run runs the contestants in turn, and returns their results in the same order. It returns the
// first error of a contestant, or the cause if ctx ends.
func (r *Race) Run(ctx context.Context) ([]Result, error) {
	if len(r.Contestants) == 0 || r.Clients < 1 || r.Slice <= 0 {
		return nil, errors.New("a race needs contestants, clients and a slice duration")
	}
	runners := make([]*runner, len(r.Contestants))
	results := make([]Result, len(r.Contestants))
	for i, c := range r.Contestants {
		runners[i] = &runner{Contestant: c, clients: r.Clients, latency: r.Latency, meter: r.Meter.withDefaults()}
		results[i].Name = c.Name
		if err := runners[i].warmUp(ctx, r.Slice); err != nil {
			return nil, err
		}
	}
	now := runners[0].meter.Now
	for begun, round := now(), 0; round < minSlices || now().Sub(begun) < r.Duration; round++ {
		for _, i := range Order(len(runners), round) {
			s, err := runners[i].turn(ctx)
			if err != nil {
				return nil, err
			}
			results[i].Slices = append(results[i].Slices, s)
			runners[i].resize(results[i].Slices, r.Slice)
		}
	}
	compare(results)
	return results, nil
}

// Order returns the order of n contestants in a round. The order rotates after every second round,
// and every second round is in reverse order. So a contestant does not always have to collect the
// garbage of the same predecessor.
func Order(n, round int) []int {
	turns := make([]int, n)
	for i := range turns {
		turns[i] = (i + round/2) % n
		if round%2 == 1 {
			turns[i] = (n - 1 - i + round/2) % n
		}
	}
	return turns
}

// runner runs the slices of one contestant.
type runner struct {
	Contestant
	clients  int
	latency  bool
	meter    Meter
	perSlice int     // operations in a slice
	done     int     // operations so far
	took     []int64 // duration of each operation of the slice in ns; empty if they are not measured
}

// warmUp runs the contestant until the number of operations in a slice is known. The first
// operations also open connections and prepare statements.
func (r *runner) warmUp(ctx context.Context, slice time.Duration) error {
	const steadyAfter = 3 // number of slices with about the right length
	r.perSlice = r.clients
	for steady := 0; steady < steadyAfter; {
		s, err := r.slice(ctx, r.perSlice)
		if err != nil {
			return err
		}
		if s.Wall >= slice/2 {
			steady++
		}
		growth := min(max(float64(slice)/float64(max(s.Wall, 1)), 0.1), 8)
		r.perSlice = max(int(float64(r.perSlice)*growth), r.clients)
		if r.perSlice == r.clients { // one operation of each client takes longer than a slice
			steady++
		}
	}
	return nil
}

// resize sets the number of operations for the next slice from the speed in the last ones. The warm-up
// alone may choose far too few, because it opens connections. In a short slice the clients are idle for
// a larger part of the time, so contestants can only be compared in slices of the same length.
func (r *runner) resize(done []Slice, slice time.Duration) {
	if each := quantile(done[max(len(done)-minSlices, 0):], wall, 0.5); each > 0 {
		r.perSlice = max(int(float64(slice)/each), r.clients)
	}
}

// turn runs a slice that is measured.
func (r *runner) turn(ctx context.Context) (s Slice, err error) {
	run := func() (err error) {
		s, err = r.slice(ctx, r.perSlice)
		return err
	}
	if r.Around == nil {
		err = run()
	} else {
		err = r.Around(ctx, run)
	}
	return s, err
}

// slice runs n operations. In a CPU profile, their label "driver" is the name of the contestant.
func (r *runner) slice(ctx context.Context, n int) (Slice, error) {
	if err := ctx.Err(); err != nil {
		return Slice{}, context.Cause(ctx)
	}
	pprof.SetGoroutineLabels(pprof.WithLabels(ctx, pprof.Labels("driver", r.Name)))
	defer pprof.SetGoroutineLabels(ctx)
	r.took = r.took[:0]
	if r.latency {
		r.took = append(r.took, make([]int64, n)...)
	}
	objects, bytes := r.meter.Allocated()
	cpu, begun := r.meter.CPU(), r.meter.Now()
	err := r.all(ctx, n)
	s := Slice{Ops: n, Wall: r.meter.Now().Sub(begun), CPU: r.meter.CPU() - cpu}
	if err != nil {
		return Slice{}, fmt.Errorf("%s: %w", r.Name, err)
	}
	objectsAfter, bytesAfter := r.meter.Allocated()
	s.Objects, s.Bytes = objectsAfter-objects, bytesAfter-bytes
	if r.Untimed != nil {
		r.took = slices.DeleteFunc(r.took, func(took int64) bool { return took == untimed })
	}
	s.P50, s.P99 = percentiles(r.took)
	r.done += n
	return s, nil
}

// all() executes n operations, which the clients share. It returns when all are done or one has
// failed.
func (r *runner) all(ctx context.Context, n int) error {
	var next atomic.Int64
	var failure atomic.Pointer[error]
	client := func() {
		ctx, cancel := context.WithCancel(ctx) // as requests have their own; with one context, the clients would compete for its lock
		defer cancel()
		for {
			i := int(next.Add(1)) - 1
			if i >= n {
				return
			}
			if err := r.one(ctx, i); err != nil {
				first := err // a copy, because taking the address of err would allocate it for every operation
				failure.CompareAndSwap(nil, &first)
				next.Store(int64(n)) // makes the other clients stop
				return
			}
		}
	}
	if r.clients == 1 {
		client()
	} else {
		var clients sync.WaitGroup
		for range r.clients {
			clients.Go(client)
		}
		clients.Wait()
	}
	if err := failure.Load(); err != nil {
		return *err
	}
	return nil
}

// one() executes the i-th operation of the slice.
func (r *runner) one(ctx context.Context, i int) error {
	if r.Before != nil {
		if err := r.Before(ctx, r.done+i); err != nil {
			return err
		}
	}
	if len(r.took) == 0 {
		return r.Do(ctx, r.done+i)
	}
	begun := r.meter.Now()
	err := r.Do(ctx, r.done+i)
	r.took[i] = int64(r.meter.Now().Sub(begun))
	if r.Untimed != nil && r.Untimed(r.done+i) {
		r.took[i] = untimed
	}
	return err
}

// untimed is the duration of an operation whose latency is left out.
const untimed = -1
