package ledger

import (
	"cmp"

	"github.com/heliosdb/helios/internal/driver/catalog"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/offload"
	"github.com/heliosdb/helios/router"
)

// This file tells a developer which write keeps a read on the primary. No route depends on it.

const useSessions = "give each user a session: its reads then may miss the writes of other users"

// WhyBehind returns the write of this process that a read must see. Waiting for a replica is always a further remedy.
func (l *Ledger) WhyBehind(read Reader) offload.Cause {
	switch {
	case read.OwnSession:
		return offload.Cause{Text: "its session has written, has read newer data, or comes from helios.Fresh"}
	case !read.Alone:
		return offload.Cause{Text: "this process has written, and a read-only transaction may read any table", Remedy: "read without a transaction; or " + useSessions}
	case !l.cfg.Tables:
		return offload.Cause{Text: "this process has written, and the connection string makes each write count for all tables", Remedy: useSessions}
	case read.Stmt.Footprint.Reads.Generation == 0:
		c := catalog.WhyReadsAll(read.Stmt)
		c.Text = "this process has written, and " + cmp.Or(c.Text, "the read may use any table")
		return c.Or(useSessions)
	}
	oid, _, culprit := l.shared.LastAffecting(read.Stmt.Footprint.Reads)
	if name := catalog.TableName(read.Stmt, oid); name != "" {
		return offload.Cause{Text: "this process has written table " + name, Remedy: useSessions, Table: name}
	}
	return whyAllTables(culprit)
}

// LackedTable returns a table of stmt that this process has written, if no replica is known to have that write; otherwise "".
func (l *Ledger) LackedTable(r *nodes.Routes, stmt *router.Statement) string {
	if !l.cfg.Tables {
		return ""
	}
	if oid, at, _ := l.shared.LastAffecting(stmt.Footprint.Reads); oid != 0 && !r.HasReached(at) {
		return catalog.TableName(stmt, oid)
	}
	return ""
}

// whyAllTables explains why a write counts for all tables. stmt is the result of Write.culprit.
func whyAllTables(stmt *router.Statement) offload.Cause {
	if stmt == nil {
		return offload.Cause{Text: "a statement of this process counts for all tables, as DDL and a failed write do", Remedy: useSessions}
	}
	var c offload.Cause
	switch summary := router.Summarize(stmt.SQL); {
	case stmt.Footprint.Writes.Generation == 0:
		c = catalog.WhyWritesAll(stmt)
		c.Text = summary + " counts for all tables, because " + cmp.Or(c.Text, "the driver does not know its tables")
	case stmt.Class < router.Write:
		c = offload.Cause{Text: "a transaction counts for all tables, because it writes and also reads (" + summary + ")", Remedy: "read before the transaction"}
	default:
		c = offload.Cause{Text: summary + " counts for all tables, because it returns or locks rows that others may have written", Remedy: "leave out RETURNING or the lock"}
	}
	return c.Or(useSessions)
}

// culprit returns the statement because of which w counts for all tables, or nil.
func (w *Write) culprit() *router.Statement {
	for _, stmt := range w.Stmts {
		if stmt.Footprint.Writes.Generation == 0 || stmt.Footprint.Reveals {
			return stmt
		}
	}
	return w.Stmt
}
