package advise

import "github.com/heliosdb/helios/router"

// remedyFor returns what an application can change so that a replica answers stmt. It returns "" if
// the primary must execute the statement. inTx is true if the statement is in a transaction.
func remedyFor(stmt *router.Statement, inTx bool) string {
	hint := "pass helios.OnReplica"
	if inTx {
		hint = "use a read-only transaction and helios.Replica(ctx)"
	}
	switch {
	case stmt.Count > 1:
		return remedyForSeveral(stmt)
	case stmt.Class == router.Read:
		return "if older data will do, remove the hint for the primary"
	case len(stmt.Functions) > 0:
		return remedyForFunction(inTx)
	case stmt.Class == router.PrimaryRead:
		return "if the replica's own answer will do, " + hint
	case stmt.EndsWithTx:
		return "execute it in a read-only transaction"
	}
	switch stmt.Reason {
	case "FOR UPDATE", "FOR SHARE":
		return "if no write needs the lock, leave out " + stmt.Reason
	case "unterminated quote or comment", "unbalanced parentheses", "not PostgreSQL's grammar":
		return "correct the text: PostgreSQL refuses it"
	}
	return remedyForState(stmt.Verb, inTx)
}

// remedyForFunction returns the remedy for a function that may write. The driver reads from the catalog
// which functions are declared as STABLE or IMMUTABLE.
func remedyForFunction(inTx bool) string {
	const remedy = "if the function only reads, declare it STABLE or add it to read_functions"
	if inTx {
		return remedy + ", and use a read-only transaction"
	}
	return remedy
}

// remedyForSeveral returns the remedy for a text with several statements. It returns "" if a
// replica can answer none of them.
func remedyForSeveral(stmt *router.Statement) string {
	for part := range router.Split(stmt.SQL) {
		if router.Classify(part).Class == router.Read {
			return "execute the statements one by one"
		}
	}
	return ""
}

// remedyForState returns the remedy for a statement that changes the state of the server session.
// Without the remedy, later reads that need this state run on the primary too.
func remedyForState(verb string, inTx bool) string {
	switch verb {
	case "SET":
		if inTx {
			return "use SET LOCAL, or put the setting into the connection string"
		}
		return "put the setting into the connection string"
	case "RESET", "DISCARD", "DEALLOCATE":
		return "leave it out: the driver resets connections"
	case "PREPARE", "EXECUTE":
		return "execute the query itself: the driver prepares it"
	}
	return ""
}
