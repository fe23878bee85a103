package engine

import (
	"context"
	"errors"

	"github.com/heliosdb/helios/internal/driver/fault"
)

// offloads reports whether q is a strong read that should try a replica.
func (c *Cluster) offloads(q *query) bool {
	if !c.checkable(q) || q.options.Node != "" || !c.strong.WorthTrying(q.catchUp > 0) {
		return false
	}
	s := c.chooser.newRouting(c.nodes.Routes(), q)
	if !s.choose().onlyForLevel {
		return false
	}
	c.chooser.expect(q)
	return !s.spills()
}

// checkable reports whether the read q is known to use only replicated data, and to have taken its only
// snapshot when its first row arrives. A view may call a function in read_functions. If that is VOLATILE, it
// takes a snapshot for each of its queries (https://www.postgresql.org/docs/current/xfunc-volatility.html).
func (c *Cluster) checkable(q *query) bool {
	single := q.stmt.Count == 1 && q.batch == nil && !q.readOnlyTx
	mayCallFunctions := q.stmt.ByCatalog || q.stmt.HasUnknown() || len(c.config.ReadFunctions) > 0
	return single && !mayCallFunctions
}

// primaryMayHelp reports whether the primary should execute a strong read that has failed on a replica. The
// cause may be the replica itself, or a commit that the primary hides. A cancelled read is not repeated.
func primaryMayHelp(ctx context.Context, err error) bool {
	_, invalid := errors.AsType[*argumentError](err)
	return ctx.Err() == nil && !invalid && fault.ConnectCode(err) != fault.CodeCanceled
}
