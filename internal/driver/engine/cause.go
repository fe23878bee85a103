package engine

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/heliosdb/helios/internal/driver/catalog"
	"github.com/heliosdb/helios/internal/driver/ledger"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/offload"
	"github.com/heliosdb/helios/router"
)

// This file tells a developer why a read runs on the primary. No route depends on it.

// Values of place.reason for the primary.
const (
	reasonNamed         = "the caller named this node"
	reasonTarget        = "target_session_attrs requires a server that accepts writes"
	reasonHint          = "hint"
	reasonWritingTx     = "a transaction that may write"
	reasonRefused       = "a replica could not execute it"
	reasonRefusedOnce   = "a replica has refused this text before"
	reasonMayWrite      = "the catalog cannot rule out that it writes"
	reasonStrong        = "consistency strong"
	reasonReadCommitted = "consistency global, in a transaction with read committed"
	reasonUnknown       = "the catalog does not know all its names yet"
	reasonSpill         = "the replicas are busy"
	reasonHeld          = "the session keeps its connection"
)

// fixedCauses has the causes that do not depend on the statement, by place.reason. An empty text stands for the key.
var fixedCauses = map[string]offload.Cause{
	reasonNamed:         {Remedy: "leave out helios.Node or helios.OnNode"},
	reasonTarget:        {Remedy: "remove target_session_attrs from the connection string"},
	reasonHint:          {Text: "a hint asks for the primary", Remedy: "remove the hint; with consistency=global, a replica shows the same commits"},
	reasonWritingTx:     {Text: "its transaction may write, or is serializable", Remedy: "read before the transaction, unless the read needs its changes or locks; if it only reads, begin it with " + readOnlyOptions},
	reasonRefused:       {Text: "a replica has refused or cancelled it", Remedy: "see the error in the log of the replica"},
	reasonRefusedOnce:   {Remedy: "see the error in the log of the replica"},
	reasonMayWrite:      {Remedy: "run DDL and DO blocks less often, so that the driver can check the names again"},
	reasonStrong:        {Text: "its consistency level is strong", Remedy: "use consistency=global, or set catch_up"},
	reasonSpill:         {Text: "the replicas are busy, and primary_reads=spill lets the primary help", Remedy: "add a replica"},
	reasonReadCommitted: {Remedy: "begin the transaction with " + readOnlyOptions},
}

const readOnlyOptions = "sql.TxOptions{ReadOnly: true, Isolation: sql.LevelRepeatableRead}"

// primaryReason returns the reason under which q counts as a read on the primary at p. It is offload.None for a read on a
// replica. isRead is false for other statements.
//
// A call of functions counts as a read unless it is known to write, although it is sent like a write.
func (q *query) primaryReason(p *place) (why offload.Reason, isRead bool) {
	switch s := q.stmt; {
	case s.Count == 0 || s.TxControl:
		return offload.None, false
	case s.Class < router.Write:
		return p.cause, true
	case !s.MayOnlyRead || s.HasUnknown() || len(s.Footprint.Writes.OIDs) > 0:
		return offload.None, false
	case p.cause == offload.None: // because of a hint
		return offload.None, true
	default:
		return offload.Function, true
	}
}

// causeOf explains why q has the reason why at p.
func (dc *Conn) causeOf(q *query, p *place, why offload.Reason) offload.Cause {
	c := &dc.cluster.chooser
	switch fixed, isFixed := fixedCauses[p.reason]; {
	case why == offload.Function:
		return offload.Cause{Text: q.stmt.Reason, Remedy: catalog.RemedyFor(q.stmt)}
	case p.reason == reasonHeld:
		return dc.whyHeld(q, why)
	case isFixed:
		return offload.Cause{Text: cmp.Or(fixed.Text, p.reason), Remedy: fixed.Remedy}
	case why == offload.Statement:
		return offload.Cause{Text: p.reason, Remedy: cmp.Or(catalog.RemedyFor(q.stmt), "if the answer of any node will do, pass helios.OnReplica")}
	case (why == offload.NoReplica || why == offload.Behind) && slices.ContainsFunc(c.nodes.Routes().Replicas, (*nodes.Node).ReplayWaits):
		return offload.Cause{
			Text:   "the replay of a replica waits for a lock, because a long query there has read a table that the primary has locked",
			Remedy: "end that query, or lower max_standby_streaming_delay",
		}
	case why == offload.NoReplica:
		return whyNoReplica(c.nodes.Routes(), c.config.MaxLag)
	case why == offload.Behind, why == offload.UnknownLSN && p.reason == ledger.ErrUnknownPosition.Error():
		return c.whyBehind(q)
	default:
		return offload.Cause{Text: p.reason, Remedy: why.Remedy()}
	}
}

// whyHeld is causeOf for a statement on the connection that dc keeps.
func (dc *Conn) whyHeld(q *query, why offload.Reason) offload.Cause {
	switch {
	case q.writingTx:
		return fixedCauses[reasonWritingTx]
	case why != offload.Transaction || (dc.tx != nil && !dc.pinned):
		return offload.Cause{Text: "its transaction has begun on the primary", Remedy: "see the first statement of the transaction"}
	case dc.hasLocks:
		return offload.Cause{Text: "its connection holds an advisory lock", Remedy: "read through another connection"}
	default:
		return offload.Cause{
			Text:   "its connection has state on the server, from " + cmp.Or(dc.sessionStatement, "an earlier statement"),
			Remedy: "put settings into the connection string, or read through another connection",
		}
	}
}

func whyNoReplica(r *nodes.Routes, maxLag time.Duration) offload.Cause {
	switch {
	case len(r.View.Nodes) == 1:
		return offload.Cause{Text: "the driver knows no replica", Remedy: "add a replica to the connection string"}
	case len(r.Replicas) > 0 && r.Healthy(maxLag) == 0 && maxLag != 0:
		return offload.Cause{Text: fmt.Sprintf("no replica is within max_lag=%v", maxLag), Remedy: "raise max_lag, or find out why the replicas lag"}
	default:
		return offload.Cause{Text: "no replica is usable", Remedy: "see the reason of each node in Cluster.Status"}
	}
}

// whyBehind names the commit that the replicas lack.
func (c *chooser) whyBehind(q *query) (cause offload.Cause) {
	r := c.nodes.Routes()
	switch q.level.Kind {
	case LevelGlobal:
		cause = c.whyBehindAllCommits(r, q)
	case LevelBounded:
		cause = offload.Cause{Text: fmt.Sprintf("its data may be at most %v old", q.level.Bound), Remedy: "allow older data, or " + ledger.WaitForReplica}
	case LevelEventual:
		cause = offload.Cause{Text: "the definition of a view or a function has changed", Remedy: ledger.WaitForReplica}
	case LevelSession, LevelStrong:
		cause = c.ledger.WhyBehind(ledger.Reader{Stmt: q.stmt, Session: q.session, OwnSession: q.hasSession(), Alone: !q.readOnlyTx})
	}
	if lag := c.waiters.UsualDelay(); lag >= time.Millisecond {
		cause.Text += fmt.Sprintf("; the replicas need at least %v", lag.Round(time.Millisecond))
	}
	if asked := q.options.CatchUp != nil || !c.config.CatchUpByDefault; asked && q.catchUp > 0 {
		cause.Text += fmt.Sprintf("; catch_up=%v was too short", q.catchUp)
	}
	return cause
}

// whyBehindAllCommits is whyBehind for a global read.
func (c *chooser) whyBehindAllCommits(r *nodes.Routes, q *query) offload.Cause {
	const committed = "some program has committed, and "
	tables := c.trackers.Positions(r.View.SystemID, r.View.Timeline)
	switch {
	case q.readOnlyTx:
		return offload.Cause{Text: committed + "a read-only transaction may read any table", Remedy: "read without a transaction, or " + ledger.WaitForReplica}
	case c.trackers == nil:
		return offload.Cause{
			Text:   committed + "without a tracker each commit counts for all tables",
			Remedy: "run helios wal track and set the key tracker, or set the key companion; or " + ledger.WaitForReplica,
		}
	case tables == nil:
		return offload.Cause{Text: committed + "no tracker helps: " + c.trackers.Trouble(), Remedy: "check that the tracker runs, and the keys tracker, companion_token_file and companion_ssl…"}
	}
	lacksFloor := q.stmt.Footprint.Reads.Generation != 0 && !r.HasReached(tables.Floor()) // no replica can tell the files yet
	switch table, known := catalog.LastWritten(q.stmt, tables); {
	case !known && !lacksFloor:
		cause := catalog.WhyReadsAll(q.stmt)
		cause.Text = committed + cmp.Or(cause.Text, "the tables of the read are not known")
		return cause.Or(ledger.WaitForReplica)
	case table == "":
		return offload.Cause{Text: "a commit counts for all tables: DDL, or one from before the start of the tracker", Remedy: "avoid frequent DDL, also of temporary tables"}
	default:
		return offload.Cause{Text: "some program has written table " + table, Remedy: ledger.WaitForReplica}
	}
}
