package server

import (
	"context"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/api"
)

// entryTimeout is the time limit of awaitEntry.
const entryTimeout = 30 * time.Second

// awaitEntry waits until this companion's copy of the log has the entries up to an index, which the leader has committed.
// The state alone does not tell that: an outdated one can look like the result of the order.
func (s *Server) awaitEntry(ctx context.Context, index uint64) error {
	ctx, cancel := context.WithTimeout(ctx, entryTimeout)
	defer cancel()
	arrived := func() (bool, error) {
		applied := s.log.Progress().Applied
		return applied >= index || applied == 0, nil // a program's own Membership may report no progress
	}
	if wait.Until(ctx, 5*time.Millisecond, arrived) != nil {
		return &api.Error{
			Code: api.CodeTimeout, Message: "the leader has carried out the order, but " + s.cfg.Self.Name + " has not received the result",
			Hint: "check with helios status at another companion",
		}
	}
	return nil
}

// effectTimeout is the time limit of awaitEffect. Raft counts an entry as applied a moment before the state
// shows it. With a leader of an earlier release, the wait also covers two heartbeats.
const effectTimeout = 2 * time.Second

// awaitEffect waits until this companion's copy of the log shows the effect of an order
// that the leader has carried out. Otherwise the answer to the order, and queries right
// after it, would describe the cluster as it was before.
func (s *Server) awaitEffect(ctx context.Context, before *failover.State, o api.Order) {
	ctx, cancel := context.WithTimeout(ctx, effectTimeout)
	defer cancel()
	s.awaitState(ctx, func(now *failover.State) (bool, error) { return hasEffect(before, now, o), nil }) //nolint:errcheck // the order is done in any case
}

// hasEffect reports whether an order has taken effect. It compares the present state with the state
// from before the order.
func hasEffect(before, now *failover.State, o api.Order) bool {
	switch {
	case o.Switchover != nil, o.Failover != nil, o.Promote != "":
		return now.Epoch > before.Epoch && now.Phase == failover.PhaseReady
	case o.Pause != nil:
		return now.Paused == *o.Pause
	case o.Maintenance != nil:
		m, ok := now.Member(o.Maintenance.Node)
		return !ok || m.Maintenance == o.Maintenance.On
	case o.Settings != nil:
		next, err := o.Settings.Apply(now.Settings)
		return err != nil || next == now.Settings
	case o.IsUpgrade():
		return upgradeHasEffect(before.Upgrade, now.Upgrade, o)
	case o.Restart != nil:
		return now.Restart != nil && (now.Restart != before.Restart || now.Restart.Running() || now.Restart.ID == o.Restart.ID)
	case o.CancelRestart:
		return !now.Restart.Running()
	case o.Parameters != nil, o.HBA != nil:
		return hasConfigEffect(now, o)
	case o.DismissSlot != "":
		return !hasSlotLoss(now, o.DismissSlot)
	case o.Remove != "":
		_, ok := now.Member(o.Remove)
		return !ok
	}
	return true
}
