package agent

import (
	"testing"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/topology"
)

func TestPausedStandbysRestartInTurn(t *testing.T) {
	tier.Quick(t)
	paused := topology.Reported{State: "up", Streaming: true, ReplayLSN: 100}
	for name, tt := range map[string]struct {
		n2      topology.Reported
		primary string
		want    time.Duration // for how long n3 waits
	}{
		"the one before it is paused too":  {paused, "n1", turnPatience},
		"the one before it is starting":    {topology.Reported{State: "starting", ReplayLSN: 200}, "n1", turnPatience},
		"the one before it is back":        {topology.Reported{State: "up", Streaming: true, ReplayLSN: 200}, "n1", 0},
		"the one before it is silent":      {topology.Reported{State: "unknown"}, "n1", unknownPatience},
		"the one before it is delayed":     {topology.Reported{State: "up", ApplyDelay: "1h"}, "n1", 0},
		"an election may need the standby": {paused, "", 0},
		"the standby is elected":           {paused, "n3", 0},
	} {
		after := paused
		tt.n2.Name, after.Name = "n2", "n4"
		b := &topology.Bulletin{Nodes: []topology.Reported{{Name: "n1"}, tt.n2, after}} // no primary is ready yet
		self := failover.Report{Node: "n3", ReplayLSN: 100, StartedAt: time.Unix(1, 0)}
		var turn limitsTurn
		var waited time.Duration
		for waited < time.Hour && !turn.due(self, tt.primary, b, time.Minute+waited) {
			waited += time.Second
		}
		if waited != tt.want {
			t.Errorf("%s: n3 waits for %v, want %v", name, waited, tt.want)
		}
	}
}
