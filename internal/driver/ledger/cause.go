package ledger

import (
	"cmp"
	"slices"

	"github.com/heliosdb/helios/internal/driver/catalog"
	"github.com/heliosdb/helios/internal/driver/offload"
	"github.com/heliosdb/helios/router"
)

// This file tells a developer which write keeps a read on the primary. No route depends on it.

// Remedies for a read that waits for a write.
const (
	// WaitForReplica helps every such read.
	WaitForReplica = "set catch_up above the lag of the replicas"
	useSessions    = "give each user a session, or " + WaitForReplica
)

// WhyBehind returns the write of this process that a read must see.
func (l *Ledger) WhyBehind(read Reader) offload.Cause {
	switch {
	case read.OwnSession:
		return offload.Cause{Text: "its session has written, or has read newer data", Remedy: WaitForReplica}
	case !read.Alone:
		return offload.Cause{Text: "this process has written, and a read-only transaction may read any table", Remedy: "read without a transaction, or " + useSessions}
	case !l.cfg.Tables:
		return offload.Cause{Text: "this process has written, and the connection string makes each write count for all tables", Remedy: useSessions}
	case read.Stmt.Footprint.Reads.Generation == 0:
		c := catalog.WhyReadsAll(read.Stmt)
		return offload.Cause{Text: "this process has written, and " + cmp.Or(c.Text, "the read may use any table"), Remedy: useSessions}
	}
	oid, culprits := l.shared.LastAffecting(read.Stmt.Footprint.Reads)
	if name := catalog.TableName(read.Stmt, oid); name != "" {
		return offload.Cause{Text: "this process has written table " + name, Remedy: useSessions}
	}
	return whyAllTables(culprits)
}

// whyAllTables explains why a write, or a transaction of several statements, counts for all tables.
func whyAllTables(stmts []*router.Statement) offload.Cause {
	counts := func(stmt *router.Statement, why string) string {
		return router.Summarize(stmt.SQL) + " counts for all tables, because " + why
	}
	for _, stmt := range stmts {
		switch c := catalog.WhyWritesAll(stmt); {
		case stmt.Footprint.Writes.Generation != 0:
		case c.Remedy != "":
			return offload.Cause{Text: counts(stmt, c.Text), Remedy: c.Remedy + "; or " + useSessions}
		default:
			return offload.Cause{Text: counts(stmt, cmp.Or(c.Text, "the driver does not know its tables")), Remedy: useSessions}
		}
	}
	switch i := slices.IndexFunc(stmts, func(s *router.Statement) bool { return s.Footprint.Reveals }); {
	case i < 0:
		return offload.Cause{Text: "a statement of this process counts for all tables, as DDL and a failed write do", Remedy: useSessions}
	case stmts[i].Class < router.Write:
		return offload.Cause{
			Text:   "a transaction counts for all tables, because it writes and also reads (" + router.Summarize(stmts[i].SQL) + ")",
			Remedy: "read before the transaction; or " + useSessions,
		}
	default:
		return offload.Cause{
			Text:   counts(stmts[i], "it returns or locks rows that others may have written"),
			Remedy: "leave out RETURNING or the lock; or " + useSessions,
		}
	}
}

// statements returns those of a write or of its transaction, in a slice of their own.
func (w *Write) statements() []*router.Statement {
	if w.Stmt != nil {
		return []*router.Statement{w.Stmt}
	}
	return slices.Clone(w.Stmts)
}
