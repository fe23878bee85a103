package server

import (
	"cmp"

	"github.com/heliosdb/helios/failover"
)

// wrongPrimary returns an error if an order to change the primary has led to another result than
// the operator wanted. The order began in the state before, and now is ready again. The parameter to
// is the node that the order names, or "".
func wrongPrimary(order, to string, before, now *failover.State) error {
	var attempt failover.Transition
	for _, t := range now.History {
		if t.Epoch == before.Epoch+1 {
			attempt = t
		}
	}
	if to == "" && order == "switchover" && attempt.Planned {
		to = attempt.To
	}
	if now.Primary == to || (to == "" && order != "switchover") {
		return nil
	}
	return refused("helios history shows each attempt; repeat the order when helios status shows all nodes up",
		"the %s was aborted, and %s was elected instead: %s", order, now.Primary, cmp.Or(attempt.Aborted, attempt.Reason))
}
