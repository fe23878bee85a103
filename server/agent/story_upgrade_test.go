package agent

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

// The copy of the log may name a ready primary before the assignment shows that the upgrade has gone on.
func TestACloneWaitsForAnUpgrade(t *testing.T) {
	tier.CI(t)
	m := newCluster(t, "n1")
	m.found(async)
	n1, n2 := m.nodes[0], m.add("n2")
	m.cut("n2", true)
	as, _ := m.assignmentFor("n1", failover.Report{})
	as.Node, as.Number, as.Upgrade = "n2", as.Number+1, failover.Upgrade{Stage: failover.UpgradeConverting, Epoch: 1, Node: "n1"}
	n2.Assign(as, 0)
	soon, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := n2.CloneFrom(soon, n1.member); !errors.Is(err, context.DeadlineExceeded) || strings.Contains(n2.Report().Reason, "failed") {
		t.Errorf("CloneFrom = %v, with the reason %q; want it to wait", err, n2.Report().Reason)
	}

	as.Number, as.Upgrade = as.Number+1, failover.Upgrade{Stage: failover.UpgradeTrial, Epoch: 1, Node: "n1", OldSystemID: 7}
	n2.Assign(as, 0)
	pgtest.OK(t, n2.CloneFrom(pgtest.Context(t), n1.member))
}

func TestAFailedFirstCloneIsNoEndOfPostgres(t *testing.T) {
	tier.Quick(t)
	m := newCluster(t, "n1", "n2")
	n1, n2 := m.nodes[0], m.nodes[1]
	if err := n2.CloneFrom(pgtest.Context(t), n1.member); err == nil || !strings.Contains(err.Error(), "timeline history") {
		t.Fatalf("CloneFrom a node without a server = %v, want an error about its timeline history", err)
	}
	for _, p := range n2.Report().Problems {
		if p.Code == "postgres_ended" {
			t.Errorf("n2 reports %q, but no server has run", p.What)
		}
	}
}

// A replica was cloned by clone_command in the new version, and has not caught up.
func TestARollbackForgetsTheGoalOfAClone(t *testing.T) {
	tier.CI(t)
	m := newCluster(t, "n1")
	m.found(async)
	n, ctx := m.nodes[0], pgtest.Context(t)
	n.halt()
	n.end()
	n.cfg.Listener = nil
	a, err := New(n.cfg) // it does not run: the test does its part
	pgtest.OK(t, err)
	u := failover.Upgrade{Stage: failover.UpgradeRolledBack, Epoch: 2, OldSystemID: n.Picture().SystemID, NewSystemID: 7}
	pgtest.OK(t, a.pg.SetAside(ctx))
	pgtest.OK(t, a.promises.setCatchUp(wal.Position{Timeline: 1, LSN: 1 << 40}))
	if err := a.upgrade.rollBack(ctx, u); !errors.Is(err, ErrDataExchanged) {
		t.Fatalf("rollBack = %v, want %v", err, ErrDataExchanged)
	}
	if s := a.Seal(ctx, 2).Sealed; s.Position.LSN == 0 {
		t.Errorf("Seal = %+v, want the position of the old data", s)
	}
}
