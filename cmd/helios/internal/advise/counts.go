package advise

import (
	"errors"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/heliosdb/helios/router"
)

// routeCounts counts the statements of an application that replicas can answer, and lists the
// others. BEGIN, COMMIT and the like are not counted.
type routeCounts struct {
	statements int
	replica    int                  // statements that a replica can answer
	findings   []routeFinding       // the others, in the order in which they were found
	places     map[routeFinding]int // index of each finding in findings; the keys have Count 0
	open       map[string]*openTx   // by session
	unfollowed bool                 // a transaction began in an unknown session
	summed     bool                 // pg_stat_statements has counted transactions
	audited    bool                 // a log has entries of pgaudit
}

// A routeFinding is a statement that replicas do not answer.
type routeFinding struct {
	Count  int    `json:"count"`
	Reason string `json:"reason"`
	Remedy string `json:"remedy,omitempty"` // how a replica could answer it; "" if the primary must
	Name   string `json:"name,omitempty"`   // from a comment such as -- name: GetUser
	SQL    string `json:"sql"`              // without its constants
}

// newRouteCounts returns counts of no statements.
func newRouteCounts() *routeCounts {
	return &routeCounts{places: make(map[routeFinding]int), open: make(map[string]*openTx)}
}

// add counts a text that the session has executed. If session is "", the session is unknown, and
// the text counts as outside of transactions.
func (w *routeCounts) add(session, name, sql string) {
	stmt := router.Classify(sql)
	if stmt.Count > 1 || !stmt.TxControl {
		w.count(w.open[session], name, stmt)
	}
	if !stmt.TxControl {
		return
	}
	for part := range router.Split(sql) {
		w.control(session, router.Classify(part))
	}
}

// addCalls counts the executions of a statement according to pg_stat_statements, which does not show
// transactions.
func (w *routeCounts) addCalls(sql string, calls int) error {
	stmt := router.Classify(sql)
	w.summed = w.summed || stmt.TxControl
	if stmt.TxControl || stmt.Count == 0 {
		return nil
	}
	if calls > math.MaxInt/100-w.statements { // the report has a percentage
		return errors.New("the sum of calls is too large")
	}
	w.statements += calls
	if route := routeOf(stmt); route.Route == "replica" {
		w.replica += calls
	} else {
		w.find(routeFinding{SQL: router.Normalize(sql), Reason: route.Reason, Remedy: remedyFor(stmt, false)}, calls)
	}
	return nil
}

// count counts a text as one statement, unless the text is empty. The caller excludes single
// statements that control a transaction, such as BEGIN. tx is nil outside transactions.
func (w *routeCounts) count(tx *openTx, name string, stmt *router.Statement) {
	if stmt.Count == 0 {
		return
	}
	w.statements++
	f := routeFinding{Name: name, SQL: router.Normalize(stmt.SQL)}
	route := routeOf(stmt)
	switch {
	case tx != nil && tx.add(stmt, f), tx == nil && route.Route == "replica":
		w.replica++
	case tx == nil:
		f.Reason, f.Remedy = route.Reason, remedyFor(stmt, false)
		w.find(f, 1)
	}
}

// find adds n executions of a statement that replicas do not answer.
func (w *routeCounts) find(f routeFinding, n int) {
	at, known := w.places[f]
	if !known {
		at = len(w.findings)
		w.places[f] = at
		w.findings = append(w.findings, f)
	}
	w.findings[at].Count += n
}

// control follows a single statement that begins or ends a transaction, or sets its properties.
func (w *routeCounts) control(session string, stmt *router.Statement) {
	if !stmt.TxControl {
		return
	}
	words := strings.ToUpper(router.Normalize(stmt.SQL))
	tx := w.open[session]
	switch stmt.Verb {
	case "BEGIN", "START":
		if session == "" {
			w.unfollowed = true
			return
		}
		w.end(session)
		tx = &openTx{onPrimary: make(map[txFinding]int)}
		tx.set(words)
		w.open[session] = tx
	case "SET":
		if tx != nil {
			tx.set(words)
		}
	case "COMMIT", "END", "ROLLBACK", "ABORT", "PREPARE":
		if fields := strings.Fields(words); !slices.Contains(fields, "TO") && !slices.Contains(fields, "PREPARED") {
			w.end(session)
		}
	}
}

// end ends the transaction of a session, if there is one.
func (w *routeCounts) end(session string) {
	tx := w.open[session]
	if tx == nil {
		return
	}
	delete(w.open, session)
	for f, n := range tx.findings() {
		w.find(f, n)
	}
}

// finish ends all transactions, and sorts the findings by their number of executions.
func (w *routeCounts) finish() {
	for _, session := range slices.Sorted(maps.Keys(w.open)) {
		w.end(session)
	}
	slices.SortStableFunc(w.findings, func(a, b routeFinding) int { return b.Count - a.Count })
}
