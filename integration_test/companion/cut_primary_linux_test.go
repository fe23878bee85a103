package companion_test

import (
	"errors"
	"testing"

	"github.com/heliosdb/helios/internal/lab/netns"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The primary is cut off from the other nodes, but clients still reach it. After another node has
// taken over, the old primary reports no write as successful, not even if the client cancels the
// wait for the commit gate.
func TestAPrimaryCutFromItsPeersTakesNoWrites(t *testing.T) {
	tier.Nightly(t)
	for _, tt := range []struct {
		name      string
		flags     []string
		restarted bool // true if the companion of the cut-off primary is restarted
	}{
		{"strict", nil, false},
		{"relaxed", []string{"--fencing=relaxed"}, false},
		{"restarted", nil, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			d := startPartitionable(t, tt.flags...)
			d.inject(func(n *netns.Network) error { return n.Cut(d.primary.Name, d.leader.Name, d.standby.Name) })
			if tt.restarted {
				pgtest.OK(t, errors.Join(d.primary.KillCompanion(), d.primary.Start()))
			}
			d.awaitSuccessor()
			wantNoWrites(t, d.primary, "ledger")
			d.heal()
			d.healed("primary cut off from its peers, " + tt.name)
			d.audit()
		})
	}
}
