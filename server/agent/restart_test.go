package agent

import (
	"testing"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// Otherwise a report could say that the new server waits for the restart that it has just had.
func TestAStartForgetsThePendingSettingsOfTheLastServer(t *testing.T) {
	tier.Quick(t)
	a := &Agent{changed: make(chan struct{})}
	a.process.next = &failover.NextStart{Pending: []string{"archive_mode"}}
	a.noteStarting("becoming a standby of n2")
	if a.process.next != nil {
		t.Errorf("after noteStarting, the next start is %+v, want it unknown", a.process.next)
	}
}
