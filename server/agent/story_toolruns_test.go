package agent

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/durable"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A recovery that an earlier companion has started may need long to end. The data is not damaged by that.
func TestAToolOfAnEarlierCompanionCausesNoClone(t *testing.T) {
	tier.Nightly(t)
	_, _, n2 := foundTwo(t, async)
	must.OK(t, n2.lockServer(t.Context()))
	defer n2.unlockServer()
	must.OK(t, n2.pg.HardStop(t.Context(), stopBudget))
	lock, err := durable.Lock(filepath.Join(n2.pg.Data().State(), "tool.lock"), pgctl.ErrToolRuns)
	must.OK(t, err)
	defer lock.Close()
	must.OK(t, lock.Truncate(0)) // the process ID of the last tool may belong to another process by now
	opt, err := n2.copier.planRejoin(t.Context(), n2.current().assignment, pgctl.Follow)
	if !errors.Is(err, pgctl.ErrToolRuns) || n2.promises.get().ForeignWAL {
		t.Errorf("planRejoin = %s, %v, and the data counts as foreign: %v; want %v", opt.From, err, n2.promises.get().ForeignWAL, pgctl.ErrToolRuns)
	}
}
