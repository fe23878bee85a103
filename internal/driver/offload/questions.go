package offload

import (
	"sync/atomic"
	"time"
)

// A Question is a kind of query that the driver itself sends to the primary for reads.
type Question uint8

// The questions. The first three ask for the position that global reads must see, from the cheapest to the most expensive.
const (
	PositionByCall Question = iota
	PositionByStatement
	PositionWithDefaults
	PositionOfWrites
	CatalogCheck

	questionCount
)

const (
	asksForPosition = "the driver asks for the primary's position, for global reads"
	askOnce         = "call helios.Fresh once for each request: its reads then need one question, and may miss what others commit later"
)

var questions = [questionCount]Cause{
	PositionByCall:      {Text: asksForPosition, Remedy: askOnce},
	PositionByStatement: {Text: asksForPosition + ", in a statement: on a new connection, behind a pooler, or without the WAL functions", Remedy: askOnce},
	PositionWithDefaults: {
		Text:   asksForPosition + ", and reads the catalog: for a transaction, or with synchronous_commit = off or repeatable read as a default",
		Remedy: askOnce,
	},
	PositionOfWrites: {Text: "the driver asks for the position of this program's writes"},
	CatalogCheck:     {Text: "the driver checks the definitions of tables, views and functions"},
}

// Questions adds up the questions of one cluster. The zero value is ready for use, and it is safe for concurrent use.
type Questions struct {
	of [questionCount]struct{ calls, nanoseconds atomic.Uint64 }
}

// Add records a question that was sent at begun, and has just been answered.
func (qs *Questions) Add(q Question, begun time.Time) {
	qs.of[q].calls.Add(1)
	qs.of[q].nanoseconds.Add(uint64(time.Since(begun))) //nolint:gosec // it is not negative
}

// Sum returns the totals of one kind.
func (qs *Questions) Sum(q Question) Sum {
	return Sum{
		Name: questions[q].Text, Remedy: questions[q].Remedy, Calls: qs.of[q].calls.Load(),
		Time: time.Duration(qs.of[q].nanoseconds.Load()), //nolint:gosec // 292 years fit
	}
}
