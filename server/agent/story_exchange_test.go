package agent

import (
	"errors"
	"testing"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The clone of a new node is not complete when the cluster changes its system. The relay would refuse the
// primary of the other system for ever.
func TestANodeWithoutDataGivesUpTheRelayOfARetiredSystem(t *testing.T) {
	tier.CI(t)
	m := newCluster(t, "n1")
	m.found(async)
	n1, ctx := m.nodes[0], pgtest.Context(t)
	n2 := m.add("n2", func(c *Config) { c.CloneCommand, c.CloneCommandOnly = []string{"false", "%p"}, true })
	await(t, "n2 has an assignment", func() bool { return n2.Picture().Term != 0 })
	if err := n2.CloneFrom(ctx, n1.member); err == nil {
		t.Fatal("CloneFrom = nil, although clone_command fails")
	}
	await(t, "the relay of n2 streams", func() bool { return n2.Relay().Status().Connected })
	relayed := n1.Picture().SystemID
	for _, tt := range []struct {
		upgrade failover.Upgrade
		want    error
	}{
		{failover.Upgrade{Stage: failover.UpgradeSwitching, OldSystemID: relayed}, ErrDataExchanged},
		{failover.Upgrade{Stage: failover.UpgradeTrial, OldSystemID: 7, NewSystemID: relayed}, nil},
		{failover.Upgrade{Stage: failover.UpgradeRolledBack, OldSystemID: 7, NewSystemID: relayed}, ErrDataExchanged},
		{failover.Upgrade{Stage: failover.UpgradeRolledBack, OldSystemID: relayed}, nil},
	} {
		if err := n2.upgrade.doUpgradePart(ctx, tt.upgrade); !errors.Is(err, tt.want) {
			t.Errorf("doUpgradePart(%+v) = %v, want %v", tt.upgrade, err, tt.want)
		}
	}
}
