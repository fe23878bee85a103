package driver_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// A pgxKind makes steps of one kind.
type pgxKind struct {
	weight int
	step   func(*pgxAuthor) pgxStep
}

// allPgxKinds has the kinds by their names in the flag -pgx-steps.
var allPgxKinds = map[string]pgxKind{
	"acquire":      {2, (*pgxAuthor).acquiring},
	"transaction":  {5, (*pgxAuthor).transacting},
	"statement":    {5, (*pgxAuthor).executing},
	"session":      {3, (*pgxAuthor).changingSession},
	"batch":        {5, (*pgxAuthor).batching},
	"copy":         {2, (*pgxAuthor).copying},
	"open":         {2, (*pgxAuthor).leavingOpen},
	"prepare":      {1, (*pgxAuthor).preparing},
	"pgconn":       {3, (*pgxAuthor).usingPgConn},
	"notification": {1, (*pgxAuthor).receiving},
}

// selectPgxKinds returns the kinds in a list with commas, each as often as its weight says.
func selectPgxKinds(t *testing.T, list string) (kinds []pgxKind) {
	t.Helper()
	all := slices.Sorted(maps.Keys(allPgxKinds))
	if list == "" {
		list = strings.Join(all, ",")
	}
	for name := range strings.SplitSeq(list, ",") {
		k, ok := allPgxKinds[name]
		if !ok {
			t.Fatalf("-pgx-steps: %q is not one of %v", name, all)
		}
		kinds = append(kinds, slices.Repeat([]pgxKind{k}, k.weight)...)
	}
	return kinds
}

// A pgxAuthor makes the steps of one program.
type pgxAuthor struct {
	random  *rand.Rand
	mode    string // value of default_query_exec_mode
	counter int
}

func oneOf[T any](a *pgxAuthor, from ...T) T { return from[a.random.IntN(len(from))] }

// unique returns another number at each call.
func (a *pgxAuthor) unique() string {
	a.counter++
	return strconv.Itoa(a.counter)
}

func (a *pgxAuthor) target() pgxTarget {
	return oneOf(a, onPool, onPool, onPrimaryPool, onConn, onConn, onLent, onKept, onTx, onTx, onTx, onTxLent)
}

// steps returns n steps of the kinds, with reads and replay between them. The last steps read all
// tables.
func (a *pgxAuthor) steps(kinds []pgxKind, n int) (steps []pgxStep) {
	for range n {
		// A write that the driver misses shows only if the replica has all earlier ones.
		if a.random.IntN(5) == 0 {
			steps = append(steps, replayStep)
		}
		steps = append(steps, oneOf(a, kinds...).step(a))
		if a.random.IntN(4) == 0 {
			steps = append(steps, queryStep(onPool, a.statement(tableReads[:2]), allRows))
		}
	}
	steps = append(steps, releaseStep)
	for _, text := range append(slices.Clone(tableReads), "SELECT relname FROM pg_class WHERE relnamespace::regnamespace::text IN ('public', 'tenant') ORDER BY 1") {
		steps = append(steps, queryStep(onPool, pgxStatement{sql: text}, allRows), queryStep(onPrimaryPool, pgxStatement{sql: text}, allRows))
	}
	return steps
}

// statement returns one of the texts with random numbers.
func (a *pgxAuthor) statement(from []string) pgxStatement {
	s := pgxStatement{sql: randomText(a.random, from)}
	if strings.Contains(s.sql, "$1") {
		s.args = []any{fmt.Sprintf("%03d", a.random.IntN(9))} // a column of type int loses the zeros
	}
	if changingObject.MatchString(s.sql) {
		// The result in pgx depends on whether the connection has the text in its cache.
		s.sql += fmt.Sprintf(" /* %s */", a.unique())
	}
	return s
}

// script returns the statements of one of batchScripts.
func (a *pgxAuthor) script() (all []pgxStatement) {
	for text := range strings.SplitSeq(strings.ReplaceAll(oneOf(a, batchScripts...), "$u", a.unique()), "; ") {
		all = append(all, a.statement([]string{text}))
	}
	return all
}
