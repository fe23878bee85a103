package consensus

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/heliosdb/helios/failover"
)

// Propose commits a command and returns when State includes it. The error is a [RefusedError] if
// the state does not allow the command. It matches [ErrNotLeader] if another node must propose the
// command. In both cases nothing has changed. After [ErrLeadershipLost], or if ctx ends, the
// outcome is unknown.
func (n *Node) Propose(ctx context.Context, c failover.Command) error {
	entry, err := json.Marshal(c)
	if err != nil {
		return fmt.Errorf("consensus: %w", err)
	}
	return n.call(ctx, func() error {
		applied := n.raft.Apply(entry, timeLeft(ctx))
		if err := applied.Error(); err != nil {
			return err
		}
		if refused, ok := applied.Response().(*RefusedError); ok {
			return refused
		}
		return nil
	})
}

// timeLeft returns the time until the deadline of ctx; 0 if ctx has no deadline.
func timeLeft(ctx context.Context) time.Duration {
	deadline, ok := ctx.Deadline()
	if !ok {
		return 0
	}
	return max(time.Until(deadline), 1)
}

// Verify returns nil if this node is the leader: a majority of the voters has confirmed that since
// the call began. Otherwise the error matches [ErrNotLeader] or [ErrLeadershipLost]. If ctx ends
// first, the error wraps the cause of ctx.
func (n *Node) Verify(ctx context.Context) error {
	term, since := n.raft.CurrentTerm(), time.Now()
	// Raft's own verification only sends heartbeats at once. The answers of the voters are counted below, so a leader that
	// waits for its disk is still verified by its regular heartbeats.
	if _, err := n.begin(ctx, n.sendHeartbeats); err != nil {
		return err
	}
	for n.raft.State() == raft.Leader && n.raft.CurrentTerm() == term {
		verified, more := n.transport.hasMajority(n.servers(), raft.ServerID(n.name), term, since)
		if verified {
			return nil
		}
		select {
		case <-more:
		case <-ctx.Done():
			return fmt.Errorf("consensus: %w", context.Cause(ctx))
		// This node can lose the leadership without an answer from a voter. So check again from
		// time to time.
		case <-time.After(n.timings.LeaderLease / 5):
		}
	}
	return n.explain(raft.ErrNotLeader)
}

// Transfer transfers the leadership to the named voter. If the name is "", raft chooses the most
// up-to-date voter. Transfer returns when this node is no longer the leader. The chosen voter may
// still lose the election.
func (n *Node) Transfer(ctx context.Context, to string) error {
	n.updateTimings(func(t *timingState) { t.transfers++ })
	defer n.updateTimings(func(t *timingState) { t.transfers-- })
	if to == "" {
		return n.call(ctx, func() error { return n.raft.LeadershipTransfer().Error() })
	}
	for _, s := range n.servers() {
		if string(s.ID) != to {
			continue
		}
		if s.Suffrage != raft.Voter {
			return fmt.Errorf("consensus: %s has no vote", to)
		}
		return n.call(ctx, func() error { return n.raft.LeadershipTransferToServer(s.ID, s.Address).Error() })
	}
	return fmt.Errorf("consensus: %s is not a member", to)
}
