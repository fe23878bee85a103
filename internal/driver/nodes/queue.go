package nodes

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/topology"
)

// This file has the rules for a node whose pooler is full or paused, see topology.Node.Queued. Its probes wait like any
// client, which says nothing about the server. So its connections stay open, and statements that no other node can
// execute join the queue.

// queueLimit is how long a statement waits for a login or a first probe in the queue of a pooler. It is the default of
// PgBouncer's query_wait_timeout, after which any client gets an error.
const queueLimit = 2 * time.Minute

// MayHold reports whether a pooler may hold a new statement for long: it is busy, or its server has failed since the last
// answer to a probe. PgBouncer then makes clients wait for the server's return.
func (n *Node) MayHold() bool {
	return (n.down.Load() || n.blamed.Load()) && n.Path() != nil && n.Path().Pooler.Found
}

// isSilent reports whether the node is down for another reason than a queue.
func (n *Node) isSilent() bool { return n.down.Load() && !n.queued.Load() }

func silentIn(v *topology.Node) bool { return v != nil && v.State == topology.StateDown && !v.Queued }

// queues implements watch.Prober.Queues. Before its first answer, any address may be a pooler.
func (s *Set) queues(ctx context.Context, name string, loggedIn bool) bool {
	n := s.node(name)
	if n == nil {
		return false
	}
	if p := n.path.Load(); p != nil && !p.Pooler.Found {
		return false
	}
	trail := n.trail.Load()
	return loggedIn || (trail != nil && trail.Knock(ctx))
}

// queueLocked adds the nodes behind busy poolers to r, in their last known roles, where no other node has that role.
func (s *Set) queueLocked(r *Routes) {
	view := r.View
	needsPrimary := r.Primary == nil && r.ReadablePrimary == nil
	needsReplica := len(r.Replicas) == 0 && (s.cfg.ReplicasOnly || s.cfg.NoFallback || view.LastPrimary < 0)
	for i := range view.Nodes {
		v := &view.Nodes[i]
		switch n := s.nodes[v.Name]; {
		case n == nil || !v.Queued:
		case v.Role == topology.RoleReplica && needsReplica && !s.Excludes(v.Name):
			r.addReplica(n, v)
		case v.Role != topology.RolePrimary || i != view.LastPrimary || !needsPrimary:
		case view.Told.Hold || v.ReadOnly:
			r.ReadablePrimary = n
		default:
			r.Primary, r.Guess = n, true
		}
	}
}

// AwaitsQueue reports whether a statement that has found no node for the reason why may get one when a queue moves.
func (r *Routes) AwaitsQueue(why error) bool {
	if _, answered := errors.AsType[*pgconn.PgError](why); answered {
		return false
	}
	return slices.ContainsFunc(r.View.Nodes, func(v topology.Node) bool {
		switch n := r.byName[v.Name]; {
		case !v.Queued || n == nil || n.refusal.Load() != nil:
			return false
		case errors.Is(why, fault.ErrNoReplica):
			return v.Role != topology.RolePrimary
		default:
			return n == r.Primary || (r.Primary == nil && (v.Role == topology.RoleUnknown || v.Name == r.View.Told.Primary))
		}
	})
}

// limitDial returns the context for one connection of the pool. Behind a pooler a login may wait in the queue too, so only
// the pool's own limit applies there, unless the probes get no answer at all.
func (n *Node) limitDial(ctx context.Context) (context.Context, context.CancelFunc) {
	p := n.path.Load()
	mayQueue := p != nil && p.Pooler.Found && !n.isSilent()
	if mayQueue || n.source.Config.ConnectTimeout > 0 {
		return ctx, func() {}
	}
	return context.WithTimeoutCause(ctx, dialTimeout, dialTimeoutError{})
}

// A dialTimeoutError means that dialTimeout has passed.
type dialTimeoutError struct{}

func (dialTimeoutError) Error() string { return "no connection within " + dialTimeout.String() }
func (dialTimeoutError) Unwrap() error { return context.DeadlineExceeded }
