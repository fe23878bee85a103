package pgtest

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// Kill kills all processes of a node at once, like a crash of its machine. A proxy in front of it
// then refuses connections, like the server's port.
func (*Cluster) Kill(n *Node) error {
	return n.failed(errors.Join(n.server.Kill(), n.setDown(true)))
}

// Stop stops a node with this mode and returns when it has stopped.
func (*Cluster) Stop(ctx context.Context, n *Node, mode pgctl.StopMode) error {
	if err := n.server.Stop(ctx, mode); err != nil {
		return n.failed(err)
	}
	return n.failed(n.setDown(true))
}

// Start starts a node that was stopped or killed, in its former role. It returns when the node
// accepts connections.
func (*Cluster) Start(ctx context.Context, n *Node) error {
	if err := n.server.Start(ctx); err != nil {
		return n.failed(err)
	}
	return n.failed(n.setDown(false))
}

// Restart stops a node, which ends its sessions, and starts it again.
func (c *Cluster) Restart(ctx context.Context, n *Node) error {
	if err := c.Stop(ctx, n, pgctl.Fast); err != nil {
		return err
	}
	return c.Start(ctx, n)
}

// Freeze stops all processes of a node with SIGSTOP, like a machine that hangs: connections stay
// open, but the node does not answer.
func (*Cluster) Freeze(n *Node) error { return n.failed(n.server.Freeze()) }

// Thaw continues the processes of a frozen node.
func (*Cluster) Thaw(n *Node) error { return n.failed(n.server.Thaw()) }

// Promote makes a replica the primary and returns when it accepts writes. It does not change the
// old primary or the other replicas: see Kill, Fence and Follow.
func (c *Cluster) Promote(ctx context.Context, n *Node) error {
	if err := n.server.Promote(ctx); err != nil {
		return n.failed(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.primary = n
	return nil
}

// Follow makes every other node that is in recovery replicate from primary. It does not wait until
// they stream. It skips nodes that are down, frozen or primaries.
func (c *Cluster) Follow(ctx context.Context, primary *Node) error {
	var errs []error
	for _, n := range c.Nodes {
		if n == primary || !n.inRecovery(ctx) {
			continue
		}
		errs = append(errs, c.FollowOne(ctx, n, primary))
	}
	return errors.Join(errs...)
}

// FollowOne makes one replica replicate from upstream, which may be a replica too.
func (*Cluster) FollowOne(ctx context.Context, replica, upstream *Node) error {
	return replica.failed(replica.server.Configure(ctx, map[string]string{
		"primary_conninfo": upstream.server.Conninfo(replica.Name),
	}))
}

// Failover kills the primary, promotes the replica with the most WAL, and makes the other replicas
// follow the new primary. It returns the new primary.
func (c *Cluster) Failover(ctx context.Context) (*Node, error) {
	if err := c.Kill(c.Primary()); err != nil {
		return nil, err
	}
	next, err := c.BestReplica(ctx)
	if err != nil {
		return nil, err
	}
	return next, errors.Join(c.Promote(ctx, next), c.Follow(ctx, next))
}

// Rejoin makes a node a running replica of the primary, even if the node was a primary. If the node
// has WAL that the primary does not have, the node is rewound. If the rewind fails, the node
// becomes a new copy of the primary.
func (c *Cluster) Rejoin(ctx context.Context, n *Node) error {
	primary := c.Primary()
	if n == primary {
		return n.failed(errors.New("is the primary"))
	}
	// pg_rewind finds the primary's new timeline only after the first checkpoint on that timeline.
	if err := primary.Exec(ctx, "CHECKPOINT"); err != nil {
		return err
	}
	if err := n.server.Rejoin(ctx, primary.server); err != nil {
		return n.failed(err)
	}
	return errors.Join(n.failed(n.setDown(false)), c.Unfence(ctx, n))
}

// Lag makes a replica replay each commit with a delay of d; 0 ends the delay. The replica still
// receives and flushes WAL without delay.
func (*Cluster) Lag(ctx context.Context, n *Node, d time.Duration) error {
	return n.failed(n.server.Configure(ctx, map[string]string{
		"recovery_min_apply_delay": strconv.FormatInt(d.Milliseconds(), 10) + "ms",
	}))
}

// Configure changes settings of a node. It returns when they are in use, except for those that need
// a restart.
func (*Cluster) Configure(ctx context.Context, n *Node, settings map[string]string) error {
	return n.failed(n.server.Configure(ctx, settings))
}

// Fence sets default_transaction_read_only on a node, so that it refuses writes. Sessions use the
// setting from their next statement on. A session that overrides it can still write.
func (*Cluster) Fence(ctx context.Context, n *Node) error {
	return n.alterSystem(ctx, "SET default_transaction_read_only = on")
}

// Unfence removes the setting of Fence.
func (*Cluster) Unfence(ctx context.Context, n *Node) error {
	return n.alterSystem(ctx, "RESET default_transaction_read_only")
}

// alterSystem executes ALTER SYSTEM, which also works on a replica, and makes the node read the new
// setting.
func (n *Node) alterSystem(ctx context.Context, change string) error {
	if err := n.Exec(ctx, "ALTER SYSTEM "+change); err != nil {
		return err
	}
	return n.failed(n.server.Configure(ctx, nil))
}

// answerTimeout is how long a node may take to answer whether it is a replica.
const answerTimeout = 2 * time.Second

// inRecovery reports whether the node answers and is a replica.
func (n *Node) inRecovery(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	replica, err := Value[bool](ctx, n, "SELECT pg_is_in_recovery()")
	return err == nil && replica
}
