package engine

import (
	"context"

	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/offload"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/wal"
)

// A Choice is the node to which a statement would be sent.
type Choice struct {
	Stmt      *router.Statement // nil if the statement has invalid options, or the cluster is closed
	Node      *nodes.Node       // nil after an error
	Reason    string
	MustProve bool
	MinLSN    wal.LSN

	// For a read on the primary.
	PrimaryReason offload.Reason
	Cause         offload.Cause
}

// Explain chooses a node for sql, and does not execute it. A replica that would have to prove a position is asked for it.
func (c *Cluster) Explain(ctx context.Context, sql string) (Choice, error) {
	if err := c.nodes.Start(); err != nil {
		return Choice{}, err
	}
	dc := Conn{cluster: c}
	var q query
	if err := dc.newQuery(ctx, &q, sql, nil); err != nil {
		return Choice{}, err
	}
	q.session = q.session.Clone() // ErrWriteLost is returned once: leave it to a statement of the session
	var p place
	t := tries{forExplain: true}
	if c.offloads(&q) {
		t.strong = c.strong.CurrentState(ctx)
	}
	err := c.chooser.awaitNode(ctx, &q, &t, &p)
	for err == nil && p.replica && !p.verify(p.node.Evidence()) && c.config.fallsBack() && !c.chooser.waiters.HasReplayed(p.node, p.minLSN) {
		t.behind++
		t.tried = append(t.tried, p.node)
		err = c.chooser.awaitNode(ctx, &q, &t, &p)
	}
	choice := Choice{Stmt: q.stmt, Node: p.node, Reason: p.reason, MustProve: p.mustProve(), MinLSN: p.minLSN}
	if why, _ := q.primaryReason(&p); err == nil && why != offload.None {
		choice.PrimaryReason, choice.Cause = why, dc.causeOf(&q, &p, why)
	}
	return choice, err
}
