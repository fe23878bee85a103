package server

import (
	"strings"
	"testing"

	"github.com/heliosdb/helios/failover"
)

// A program's own Node and Membership may have only the methods of these interfaces.
func TestPartsWithOnlyTheReleasedMethodsGetDefaults(t *testing.T) {
	recloned := &reclonedNode{}
	s := &Server{
		node: completeNode(struct{ Node }{recloned}), log: completeLog(&termLog{term: 7}),
		cfg: Config{Self: failover.Member{Name: "n2"}},
	}
	ctx := t.Context()
	if _, err := s.handleReinit(ctx, reinitCall{Force: true}); err != nil || recloned.got != "plain" {
		t.Errorf("a forced reinit = %v, and the node got the order %q; want plain", err, recloned.got)
	}
	if got, err := s.handleInspect(ctx, inspectCall{}); err != nil || got.Objection != cannotRestart {
		t.Errorf("handleInspect = %q, %v; want %q", got.Objection, err, cannotRestart)
	}
	refuses := func(call string, err error, want string) {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s = %v, want %q", call, err, want)
		}
	}
	_, err := s.handleRestart(ctx, restartCall{})
	refuses("handleRestart", err, cannotRestart)
	_, err = s.handleCancelReinit(ctx, empty{})
	refuses("handleCancelReinit", err, "n2 has no data")
	_, err = s.handleCheckUpgrade(ctx, upgradeCall{To: 18})
	refuses("handleCheckUpgrade", err, "n2 has no data")
	_, err = newConfigurer(s).keeper()
	refuses("keeper", err, errWitness)
	if term, leads := s.Consensus().Term, s.log.LeaderTerm(); term != 7 || leads != 7 {
		t.Errorf("the term is %d, and that of the leader %d; want 7", term, leads)
	}
}
