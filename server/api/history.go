package api

import (
	"slices"

	"github.com/heliosdb/helios/failover"
)

// realOrigins returns the history with the last primary that took writes in each field From. After
// an aborted attempt, the log has the node there that was elected and never became the primary.
func realOrigins(history []failover.Transition) []failover.Transition {
	history = slices.Clone(history)
	for i := 1; i < len(history); i++ {
		if history[i-1].Aborted != "" {
			history[i].From = history[i-1].From
		}
	}
	return history
}

// causeOf returns the transition that began the change of the primary that history[i] belongs to.
// The attempts after an aborted one have the same cause, unless an operator ordered them.
func causeOf(history []failover.Transition, i int) failover.Transition {
	for i > 0 && history[i-1].Aborted != "" && !history[i].Forced && !history[i].Planned {
		i--
	}
	return history[i]
}
