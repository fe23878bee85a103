package sidebyside

import (
	"runtime"
	"time"
)

// A Meter returns the resources that the process has used so far. Functions that are nil are
// replaced by those for this process.
type Meter struct {
	Now       func() time.Time
	CPU       func() time.Duration // user and system time of all threads
	Allocated func() (objects, bytes uint64)
}

// withDefaults returns m with all functions set.
func (m Meter) withDefaults() Meter {
	if m.Now == nil {
		m.Now = time.Now
	}
	if m.CPU == nil {
		m.CPU = processCPU
	}
	if m.Allocated == nil {
		m.Allocated = allocated
	}
	return m
}

// allocated returns exact numbers. It stops all goroutines for a moment, which does not matter
// between two time slices.
func allocated() (objects, bytes uint64) {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.Mallocs, m.TotalAlloc
}
