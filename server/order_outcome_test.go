package server

import (
	"testing"

	"github.com/heliosdb/helios/failover"
)

func TestAnOrderFailsIfAnotherNodeWasElected(t *testing.T) {
	before := &failover.State{Epoch: 1, Primary: "n1"}
	now := &failover.State{Epoch: 3, Primary: "n3", History: []failover.Transition{
		{Epoch: 2, From: "n1", To: "n2", Planned: true, Aborted: "n2 was not promoted"},
		{Epoch: 3, From: "n2", To: "n3"},
	}}
	for _, tt := range []struct {
		order, to string
		fails     bool
	}{{"switchover", "n2", true}, {"switchover", "", true}, {"failover", "n2", true}, {"failover", "n3", false}, {"failover", "", false}} {
		if err := wrongPrimary(tt.order, tt.to, before, now); (err != nil) != tt.fails {
			t.Errorf("wrongPrimary(%q, %q) = %v, want an error: %v", tt.order, tt.to, err, tt.fails)
		}
	}
}
