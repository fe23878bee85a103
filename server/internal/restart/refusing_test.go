package restart

import (
	"strings"
	"testing"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/topology"
)

func TestAReplicaThatRefusesSessionsIsRestartedOnlyByForce(t *testing.T) {
	w := newWorld(t, 3)
	w.edit("n2", func(r *failover.Report) {
		r.Postgres, r.Problems = failover.ServerStarting, []topology.Problem{{Code: "refuses_sessions"}}
	})
	if why := w.order(failover.Restart{Node: "n2"}); why == nil || !strings.Contains(why.Hint, "--force") {
		t.Fatalf("without force, the refusal is %+v, want one that names --force", why)
	}
	if why := w.order(failover.Restart{Node: "n2", Force: true}); why != nil {
		t.Fatalf("with force, the refusal is %+v, want none", why)
	}
	if got := w.play(); got != "n2" || w.State.Restart.Status != failover.RestartDone {
		t.Errorf("restarted %q, and the order is %s; want n2 and done", got, w.State.Restart.Status)
	}
}
