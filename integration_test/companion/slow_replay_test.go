package companion_test

import (
	"syscall"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/wait"
)

// The replica replays its backlog in small steps, for longer than promote_budget. The rest of the promotion must fit
// into the budget also on a busy machine.
func TestAPromotionThatReplaysIsNotAborted(t *testing.T) {
	tier.Nightly(t)
	const budget = 12 * time.Second
	c := startCompanions(t, companions.Options{Nodes: 2, Witness: true, Flags: []string{"--promote_budget=" + budget.String()}})
	primary, replica := c.Nodes[0], c.Nodes[1]
	startup := queryOn[int](t, replica, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'")
	signal := func(s syscall.Signal) { _ = syscall.Kill(startup, s) } // it ends with the promotion
	signal(syscall.SIGSTOP)
	execOn(t, primary, "CREATE TABLE t AS SELECT generate_series(1, 1000000)")
	awaitReceived(t, c, primary, replica)
	pgtest.OK(t, primary.Kill())

	ctx := pgtest.Context(t)
	for began := time.Now(); time.Since(began) < 3*budget/2; wait.For(ctx, budget/15) {
		signal(syscall.SIGCONT)
		wait.For(ctx, time.Millisecond)
		signal(syscall.SIGSTOP)
	}
	signal(syscall.SIGCONT)
	awaitBulletin(t, c, "the replica is the primary", companions.NewPrimary(primary.Name))
	history, err := operator(t, replica).History(ctx, 0)
	pgtest.OK(t, err)
	for _, tr := range history.Transitions {
		if tr.Aborted != "" {
			t.Errorf("epoch %d was aborted: %s", tr.Epoch, tr.Aborted)
		}
	}
}
