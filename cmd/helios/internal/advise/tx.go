package advise

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/heliosdb/helios/router"
)

// An openTx is an open transaction in a log or an SQL file.
type openTx struct {
	readOnly     bool
	serializable bool
	onReplica    bool // the first statement was a read, in a transaction that a replica can execute
	others       bool // the transaction has had a statement that only the primary may execute
	statements   int
	// onPrimary counts each statement that replicas do not answer. The reason and the remedy for
	// reads are known only at the end of the transaction.
	onPrimary map[txFinding]int
}

// A txFinding is a statement in a transaction. The field Reason is "" for reads, because their
// reason depends on the whole transaction.
type txFinding struct {
	routeFinding
	alone string // the remedy if the transaction has no other statement
}

// set records the properties in a statement such as BEGIN READ ONLY.
func (tx *openTx) set(words string) {
	tx.readOnly = (tx.readOnly && !strings.Contains(words, "READ WRITE")) || strings.Contains(words, "READ ONLY")
	tx.serializable = tx.serializable || strings.Contains(words, "SERIALIZABLE")
}

// add records a statement. It reports whether a replica executes it.
func (tx *openTx) add(stmt *router.Statement, f routeFinding) bool {
	tx.statements++
	reads := routeOf(stmt).Route == "replica"
	readsOnAnyServer := stmt.Class == router.PrimaryRead && !stmt.PerServer
	staysOnReplica := reads || stmt.EndsWithTx || len(stmt.Functions) > 0 || readsOnAnyServer
	switch {
	case tx.onReplica && staysOnReplica:
		return true
	case reads || stmt.EndsWithTx:
		if tx.readOnly && !tx.serializable && !tx.others {
			tx.onReplica = reads // a setting such as SET LOCAL does not choose the node
			return true
		}
		tx.onPrimary[txFinding{routeFinding: f}]++
		return false
	}
	tx.others = true
	f.Reason, f.Remedy = routeOf(stmt).Reason, remedyFor(stmt, true)
	tx.onPrimary[txFinding{f, remedyFor(stmt, false)}]++
	return false
}

// findings yields each statement that replicas do not answer, with the number of its executions.
// The reasons of reads are final only if the transaction has ended.
func (tx *openTx) findings() iter.Seq2[routeFinding, int] {
	return func(yield func(routeFinding, int) bool) {
		reason, remedy := tx.verdict()
		for _, f := range slices.SortedFunc(maps.Keys(tx.onPrimary), func(a, b txFinding) int { return strings.Compare(a.SQL, b.SQL) }) {
			found := f.routeFinding
			switch {
			case f.Reason == "":
				found.Reason, found.Remedy = reason, remedy
			case tx.statements == 1: // the application may have no transaction: the driver sends each write in one
				found.Remedy = f.alone
			}
			if !yield(found, tx.onPrimary[f]) {
				return
			}
		}
	}
}

// verdict returns the reason why the primary executes the reads of the transaction, and the remedy.
func (tx *openTx) verdict() (reason, remedy string) {
	switch {
	case tx.serializable && (tx.readOnly || !tx.others):
		return "a serializable transaction", "use sql.TxOptions{Isolation: sql.LevelRepeatableRead, ReadOnly: true}"
	case tx.readOnly:
		return "a transaction that begins on the primary", "let the transaction begin with a read"
	case tx.others:
		return "a transaction that may write", "execute it before the transaction, unless it needs its changes or locks"
	default:
		return "a transaction that only reads", "begin the transaction with sql.TxOptions{ReadOnly: true}"
	}
}
