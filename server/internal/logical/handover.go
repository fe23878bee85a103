package logical

import (
	"context"
	"slices"

	"github.com/heliosdb/helios/failover"
)

// A handover is the primary's part in a switchover. The target checks its copies while the primary still runs, so only
// the primary can find the slots that are created after that.
type handover struct {
	before []string       // the slots before the target's check
	late   []string       // the later ones of a forced switchover
	epoch  failover.Epoch // that it has begun
}

// NoteSwitchover is called on the primary before the target of a switchover checks its copies.
func (k *Keeper) NoteSwitchover() {
	k.working.Lock()
	defer k.working.Unlock()
	k.handover = handover{before: k.Stored()}
}

// NewSinceSwitchover returns the slots that were created since then, and that are not excluded. The server need not run.
func (k *Keeper) NewSinceSwitchover() []string {
	k.working.Lock()
	defer k.working.Unlock()
	return slices.DeleteFunc(k.Stored(), func(name string) bool {
		return slices.Contains(k.handover.before, name) || matches(k.cfg.Exclude, name)
	})
}

// ExpectOnNextPrimary makes the first survey as a replica report those of the slots that the primary of an epoch lacks.
func (k *Keeper) ExpectOnNextPrimary(names []string, epoch failover.Epoch) {
	k.working.Lock()
	defer k.working.Unlock()
	k.handover = handover{late: names, epoch: epoch}
}

// checkHandover is called with a new answer of the primary.
func (k *Keeper) checkHandover(ctx context.Context) {
	for _, name := range k.handover.late {
		if find(k.originals, name) == nil {
			k.noteLoss(ctx, failover.SlotLoss{Slot: name, Epoch: k.handover.epoch, Reason: "it was created during a forced switchover"})
		}
	}
	k.handover.late = nil
}
