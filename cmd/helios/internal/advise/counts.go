package advise

import (
	"cmp"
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
	findingList
	statements int
	replica    int                 // statements that a replica can answer
	sessions   map[string]*session // those with a transaction or temporary tables
	held       int                 // size of the findings in open transactions
	prefix     linePrefix
	coverage   coverage
	odd        logMessage // a statement whose log_line_prefix is not known
	began      bool       // a transaction began
	unfollowed bool       // a statement of an unknown session may be in a transaction
	summed     bool       // pg_stat_statements has counted transactions
	audited    bool       // a log has entries of pgaudit

	noStatements int    // rows of pg_stat_statements whose text is no statement
	noStatement  string // the first of them
}

// A session is the state of a server session in a log or an SQL file.
type session struct {
	tx   *openTx // nil outside transactions
	temp tempTables
	used int // routeCounts.statements at its last statement
}

// maxSessions limits the memory for sessions whose end is not in the log.
const maxSessions = 20_000

// newRouteCounts returns counts of no statements.
func newRouteCounts() *routeCounts {
	return &routeCounts{sessions: make(map[string]*session)}
}

// add counts a text that the session id has executed, and returns its classification. If id is "",
// the session is unknown, and the text counts as outside of transactions.
func (w *routeCounts) add(id, name, sql string) *router.Statement {
	stmt, s := router.Classify(sql), w.sessions[id]
	if s == nil {
		s = &session{}
	}
	s.temp, s.used = s.temp.after(stmt), w.statements
	if stmt.Count > 1 || !stmt.TxControl {
		w.count(s.tx, name, s.temp.apply(stmt))
	}
	if stmt.TxControl {
		for part := range router.Split(sql) {
			w.control(s, router.Classify(part))
		}
	}
	w.began = w.began || s.tx != nil
	if id == "" {
		w.unfollowed, s.tx = w.began, nil
	}
	if s.tx == nil && len(s.temp) == 0 {
		delete(w.sessions, id)
	} else if w.sessions[id] == nil {
		w.sessions[strings.Clone(id)] = s // id is a part of a line, which may be long
	}
	w.limit()
	return stmt
}

// limit bounds the memory of the sessions.
func (w *routeCounts) limit() {
	if w.held <= maxFindings && len(w.sessions) <= maxSessions {
		return
	}
	ids := slices.Sorted(maps.Keys(w.sessions))
	for _, id := range ids {
		w.collect(w.sessions[id].tx) // the share stays exact, but a read gets the reason that is known so far
	}
	w.held = 0
	if len(ids) > maxSessions {
		slices.SortStableFunc(ids, func(a, b string) int { return w.sessions[a].used - w.sessions[b].used })
		for _, id := range ids[:maxSessions/2] {
			w.end(id)
		}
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
	if stmt.Verb == "" { // a row of totals, or an expression of PL/pgSQL
		w.noStatements++
		w.noStatement = cmp.Or(w.noStatement, strings.Clone(shapeOf(sql)))
		return nil
	}
	if calls > math.MaxInt/100-w.statements { // the report has a percentage
		return errors.New("the sum of calls is too large")
	}
	w.statements += calls
	if route := routeOf(stmt); route.Route == "replica" {
		w.replica += calls
	} else {
		w.find(routeFinding{SQL: shapeOf(sql), Reason: route.Reason, Remedy: remedyFor(stmt, false)}, calls)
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
	switch route := routeOf(stmt); {
	case tx != nil:
		f, before := routeFinding{Name: name, SQL: shapeOf(stmt.SQL)}, len(tx.onPrimary)
		if tx.add(stmt, f) {
			w.replica++
		}
		w.held += (len(tx.onPrimary) - before) * f.size()
	case route.Route == "replica":
		w.replica++
	default:
		w.find(routeFinding{Name: name, SQL: shapeOf(stmt.SQL), Reason: route.Reason, Remedy: remedyFor(stmt, false)}, 1)
	}
}

// control follows a single statement that begins or ends a transaction, or sets its properties.
func (w *routeCounts) control(s *session, stmt *router.Statement) {
	if !stmt.TxControl {
		return
	}
	words, tx := strings.ToUpper(router.Normalize(stmt.SQL)), s.tx
	switch stmt.Verb {
	case "BEGIN", "START":
		w.collect(tx)
		s.tx = &openTx{onPrimary: make(map[txFinding]int)}
		s.tx.set(words)
	case "SET":
		if tx != nil {
			tx.set(words)
		}
	case "COMMIT", "END", "ROLLBACK", "ABORT", "PREPARE":
		if fields := strings.Fields(words); tx == nil || slices.Contains(fields, "TO") || slices.Contains(fields, "PREPARED") {
			return
		}
		w.collect(tx)
		s.tx = nil
		if strings.HasSuffix(words, " AND CHAIN") {
			s.tx = &openTx{readOnly: tx.readOnly, serializable: tx.serializable, onPrimary: make(map[txFinding]int)}
		}
	}
}

// collect moves the findings of a transaction to the list. tx may be nil.
func (w *routeCounts) collect(tx *openTx) {
	if tx == nil {
		return
	}
	for f, n := range tx.findings() {
		w.find(f, n)
		w.held = max(0, w.held-routeFinding{Name: f.Name, SQL: f.SQL}.size())
	}
	tx.onPrimary = make(map[txFinding]int)
}

// end ends a session with its transaction.
func (w *routeCounts) end(id string) {
	if s := w.sessions[id]; s != nil {
		w.collect(s.tx)
		delete(w.sessions, id)
	}
}

// finish ends all sessions, and sorts the findings by their number of executions.
func (w *routeCounts) finish() {
	for _, id := range slices.Sorted(maps.Keys(w.sessions)) {
		w.end(id)
	}
	w.findings = w.sorted()
}
