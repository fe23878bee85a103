package harness

import (
	"database/sql"
	"slices"
	"sync"
	"testing"
	"time"
)

// ThroughputRatio runs the loop of a benchmark, and returns the throughput of ours as a multiple of that of
// theirs. They take turns, so that a disturbance affects both, and the result is the median of the ratios.
// The id of a call is below 50 times the number of clients.
func ThroughputRatio(b *testing.B, ours, theirs *sql.DB, clients int, call func(db *sql.DB, id int) error) float64 {
	var ratios []float64
	for b.Loop() {
		ratios = append(ratios, timeOfTurn(b, theirs, clients, call)/timeOfTurn(b, ours, clients, call))
	}
	slices.Sort(ratios)
	return ratios[len(ratios)/2]
}

// timeOfTurn returns the seconds that the clients need for 50 calls each.
func timeOfTurn(b *testing.B, db *sql.DB, clients int, call func(db *sql.DB, id int) error) float64 {
	const calls = 50
	var running sync.WaitGroup
	begun := time.Now()
	for client := range clients {
		running.Go(func() {
			for i := range calls {
				if err := call(db, client*calls+i); err != nil {
					b.Error(err)
				}
			}
		})
	}
	running.Wait()
	return time.Since(begun).Seconds()
}
