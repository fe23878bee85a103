package sidebyside

import (
	"slices"
	"time"
)

// A Slice contains the figures of one turn of a contestant.
type Slice struct {
	Ops            int
	Wall, CPU      time.Duration
	Objects, Bytes uint64        // allocated
	P50, P99       time.Duration // durations of its operations, if they were measured
}

// A Result contains the figures of a contestant. A figure "without disturbances" comes from a good
// slice: only one slice in ten is better. Most other slices are worse because of other processes on
// the machine.
type Result struct {
	Name   string
	Slices []Slice
	Ratios Ratios // compared with the baseline; all 1 for the baseline itself
}

// Ratios compare a contestant with the baseline. In each round, the figure of the contestant is
// divided by that of the baseline. Ratios contains the medians of these quotients. 0 means unknown.
type Ratios struct {
	CPU, P50, P99 float64 // below 1 is better than the baseline
	Throughput    float64 // above 1 is better
	Objects       float64 // below 1 is better
}

// A figure returns one number of a slice.
type figure func(*Slice) float64

func cpu(s *Slice) float64        { return float64(s.CPU) / float64(s.Ops) }
func wall(s *Slice) float64       { return float64(s.Wall) / float64(s.Ops) }
func p50(s *Slice) float64        { return float64(s.P50) }
func p99(s *Slice) float64        { return float64(s.P99) }
func throughput(s *Slice) float64 { return float64(s.Ops) / s.Wall.Seconds() }
func objects(s *Slice) float64    { return float64(s.Objects) / float64(s.Ops) }

// CPU returns the processor time of an operation in nanoseconds, without disturbances.
func (r *Result) CPU() float64 { return quantile(r.Slices, cpu, 0.1) }

// Wall returns the elapsed nanoseconds divided by the number of operations, without disturbances.
// With several clients it is less than the duration of an operation.
func (r *Result) Wall() float64 { return quantile(r.Slices, wall, 0.1) }

// P50 returns the median duration of an operation, without disturbances.
func (r *Result) P50() time.Duration { return time.Duration(quantile(r.Slices, p50, 0.1)) }

// P99 returns the 99th percentile of the duration of an operation, without disturbances.
func (r *Result) P99() time.Duration { return time.Duration(quantile(r.Slices, p99, 0.1)) }

// Throughput returns the number of operations per second, without disturbances.
func (r *Result) Throughput() float64 { return quantile(r.Slices, throughput, 0.9) }

// Objects returns the number of objects that an operation allocates. It is the median, since
// background work allocates too.
func (r *Result) Objects() float64 { return quantile(r.Slices, objects, 0.5) }

// Bytes returns the number of bytes that an operation allocates.
func (r *Result) Bytes() float64 {
	return quantile(r.Slices, func(s *Slice) float64 { return float64(s.Bytes) / float64(s.Ops) }, 0.5)
}

// Ops returns the number of measured operations.
func (r *Result) Ops() int {
	n := 0
	for i := range r.Slices {
		n += r.Slices[i].Ops
	}
	return n
}

// Laps splits the result into n consecutive parts, as if the race had been run n times. Some tools
// need such parts to calculate the spread. There are at most as many laps as slices.
func (r *Result) Laps(n int) []Result {
	n = min(n, len(r.Slices))
	laps := make([]Result, n)
	for i := range laps {
		laps[i] = Result{Name: r.Name, Slices: r.Slices[len(r.Slices)*i/n : len(r.Slices)*(i+1)/n]}
	}
	return laps
}

// compare sets the ratios of each result to the first result.
func compare(results []Result) {
	base := results[0].Slices
	for i := range results {
		mine := results[i].Slices
		results[i].Ratios = Ratios{
			CPU: medianRatio(mine, base, cpu), P50: medianRatio(mine, base, p50), P99: medianRatio(mine, base, p99),
			Throughput: medianRatio(mine, base, throughput), Objects: medianRatio(mine, base, objects),
		}
	}
}

// medianRatio divides the figures of two contestants in each round, and returns the median of the
// quotients.
func medianRatio(mine, base []Slice, f figure) float64 {
	ratios := make([]float64, 0, len(mine))
	for i := range mine {
		if b := f(&base[i]); b > 0 {
			ratios = append(ratios, f(&mine[i])/b)
		}
	}
	return at(ratios, 0.5)
}

// quantile returns the q-quantile of a figure over all slices; q is between 0 and 1.
func quantile(all []Slice, f figure, q float64) float64 {
	values := make([]float64, len(all))
	for i := range all {
		values[i] = f(&all[i])
	}
	return at(values, q)
}

// at() sorts values and returns their q-quantile, or 0 if there are none.
func at(values []float64, q float64) float64 {
	if len(values) == 0 {
		return 0
	}
	slices.Sort(values)
	return values[int(q*float64(len(values)-1)+0.5)]
}

// percentiles sorts the durations of operations and returns the median and the 99th percentile.
func percentiles(took []int64) (p50, p99 time.Duration) {
	if len(took) == 0 {
		return 0, 0
	}
	slices.Sort(took)
	rank := func(percent int) time.Duration { return time.Duration(took[(len(took)-1)*percent/100]) }
	return rank(50), rank(99)
}
