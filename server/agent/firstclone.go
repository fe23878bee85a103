package agent

import (
	"context"
	"errors"
	"fmt"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// CloneFrom makes the data directory a copy of a member's, and starts the server as its standby.
// The directory must be missing or empty, or contain only the remains of this node's server.
// During a major upgrade, CloneFrom waits until the upgrade allows a clone, and then copies the primary.
func (a *Agent) CloneFrom(ctx context.Context, m failover.Member) error {
	if a.HasData() {
		return fmt.Errorf("agent: %s already contains a server", a.cfg.DataDir)
	}
	m, err := a.upgrade.awaitUpgrade(ctx, m)
	if err != nil {
		return err
	}
	if err := a.lockServer(ctx); err != nil {
		return err
	}
	defer a.unlockServer()
	if err := a.checkData(ctx); err != nil || a.HasData() { // another step was replacing the files
		return err
	}
	err = a.cloneFirst(ctx, m)
	a.copier.status.noteResult("the clone has failed", err, a.clock())
	if err != nil {
		return err
	}
	return a.promises.dropOrder()
}

// cloneFirst clones a node that has no server.
func (a *Agent) cloneFirst(ctx context.Context, m failover.Member) error {
	a.mu.Lock()
	as, other := failover.Assignment{Epoch: max(a.assignment.Epoch, a.promises.get().newest()), Primary: m}, a.assignment.Primary.Name
	upgrading := a.upgrade.holds(a.assignment.Upgrade)
	a.mu.Unlock()
	if upgrading {
		return errors.New("agent: a major upgrade is changing the primary's data")
	}
	if other != "" && other != m.Name {
		return fmt.Errorf("agent: the leader reports %s as the primary, not %s", other, m.Name)
	}
	if a.cfg.State != nil { // the log may know the primary before the first assignment has arrived
		if s := a.cfg.State(); s.Primary == m.Name && s.Phase == failover.PhaseReady {
			as.Epoch = max(as.Epoch, s.Epoch)
		}
	}
	if a.copier.status.isHeld() {
		return pgctl.ErrCloneCancelled
	}
	if !a.promises.get().CloneWanted {
		if err := a.pg.Data().CheckUnused(); err != nil {
			return err
		}
	}
	own := a.cfg.ownSettings()
	if a.pg.Data().Former() != "" {
		own = nil // the clone gets the configuration that the node had before a major upgrade
	}
	if err := errors.Join(a.pg.AwaitTools(ctx), a.pg.Configure(own)); err != nil {
		return err
	}
	return a.copier.becomeStandby(ctx, as, pgctl.Reclone)
}
