package failover

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/wal"
)

// A Restart is an operator's order to restart PostgreSQL on one node after the other, with its
// progress. It is in the log, so that a new leader continues it.
type Restart struct {
	ID       string    `json:"id"`
	Revision uint64    `json:"revision"` // grows by one with each change, also from one order to the next
	By       string    `json:"by,omitempty"`
	At       time.Time `json:"at"`

	Node    string        `json:"node,omitempty"`     // the only node; "" for all nodes
	Pending bool          `json:"pending,omitempty"`  // only the nodes on which a restart changes something
	InPlace bool          `json:"in_place,omitempty"` // the primary keeps its role
	Force   bool          `json:"force,omitempty"`    // a server may stop although commits or a failover need it
	Limit   time.Duration `json:"limit_ns"`           // how long a step may wait for its turn, and for its node

	Status RestartStatus `json:"status"`
	Reason string        `json:"reason,omitempty"` // what the order waits for, or why it has failed
	Steps  []RestartStep `json:"steps"`
	// Mark is the end of the primary's WAL when the last step began or ended. A replica has caught up
	// only if it has replayed this position.
	Mark wal.LSN `json:"mark"`
}

// Running reports whether the order is being carried out. r may be nil.
func (r *Restart) Running() bool { return r != nil && r.Status == RestartRunning }

// Current returns the index of the step that runs or is next; -1 if none is left.
func (r *Restart) Current() int {
	return slices.IndexFunc(r.Steps, func(s RestartStep) bool { return s.Status == RestartPlanned || s.Status == RestartRunning })
}

// A RestartStatus is the progress of a [Restart] or of a [RestartStep].
type RestartStatus string

// The statuses of a restart.
const (
	RestartPlanned   RestartStatus = "planned" // a step that has not begun
	RestartRunning   RestartStatus = "running"
	RestartDone      RestartStatus = "done"
	RestartFailed    RestartStatus = "failed"
	RestartCancelled RestartStatus = "cancelled"
	RestartSkipped   RestartStatus = "skipped" // a step for a node in maintenance that is not up
)

// A RestartMethod says how a server is restarted.
type RestartMethod string

// The methods of a restart.
const (
	RestartReplica    RestartMethod = "replica"
	RestartSwitchover RestartMethod = "switchover" // the primary comes back as a replica
	RestartInPlace    RestartMethod = "in_place"   // the primary stops as for a switchover, and is elected again
)

// A RestartStep is the restart of one server.
type RestartStep struct {
	Node     string        `json:"node"`
	Method   RestartMethod `json:"method"`
	Status   RestartStatus `json:"status"`
	Settings []string      `json:"settings,omitempty"` // the pending settings that the step changes

	// StartedAt is the start time of the postmaster that the step ends; zero before the step begins.
	StartedAt time.Time `json:"started_at"`
	Epoch     Epoch     `json:"epoch,omitempty"`    // in which the step began
	Attempts  int       `json:"attempts,omitempty"` // how often the step has begun
}

// String describes the step for operators.
func (s RestartStep) String() string {
	text := "restart the replica " + s.Node
	switch {
	case s.Status == RestartSkipped:
		text = "skip " + s.Node + ", which is in maintenance and not up"
	case s.Method == RestartSwitchover:
		text = "restart the primary " + s.Node + " by a switchover"
	case s.Method == RestartInPlace:
		text = "restart the primary " + s.Node + " in place"
	}
	return withReason(text, strings.Join(s.Settings, ", "))
}

// A RestartChange replaces State.Restart. It is refused unless its Revision is the next one, so a
// decision that was based on an older state has no effect.
type RestartChange struct {
	Restart Restart `json:"restart"`
	// Primary begins the restart of the primary with this method; "" if none begins. It is part of
	// this command, so that no leader begins it twice.
	Primary RestartMethod `json:"primary,omitempty"`
}

// A Restarted is a completed restart of a replica. Those of a primary are transitions.
type Restarted struct {
	Node  string    `json:"node"`
	Epoch Epoch     `json:"epoch"`
	At    time.Time `json:"at"`           // when the replica was back, by the leader's clock
	By    string    `json:"by,omitempty"` // Restart.By of the order
}

// recordRestarted adds the replicas that are done in next, but not in last.
func (s *State) recordRestarted(at time.Time, last, next Restart) {
	for _, step := range next.Steps {
		wasDone := next.ID == last.ID && slices.ContainsFunc(last.Steps, func(old RestartStep) bool {
			return old.Node == step.Node && old.Status == RestartDone
		})
		if step.Method == RestartReplica && step.Status == RestartDone && !wasDone {
			kept := s.Restarted[max(0, len(s.Restarted)+1-HistoryLimit):]
			s.Restarted = append(slices.Clone(kept), Restarted{Node: step.Node, Epoch: s.Epoch, At: at, By: next.By})
		}
	}
}

// NextStart describes what a restart of a node's PostgreSQL would change.
type NextStart struct {
	// Pending are the sorted names of the settings that would change, besides Limits.
	Pending []string `json:"pending,omitempty"`
	// Limits has the settings that a replica needs at least as high as its primary, by name.
	Limits map[string]Limit `json:"limits"`
	// Unlogged is true if the server had unlogged relations at the last check for a restart. No replica has their rows.
	Unlogged bool `json:"unlogged,omitempty"`
}

// A Limit is the value of a setting such as max_connections on one node.
type Limit struct {
	Running    int `json:"running"`
	Configured int `json:"configured"` // a replica starts with its primary's value if that is higher
}

func (s *State) changeRestart(at time.Time, c RestartChange) error {
	next, last := c.Restart, Restart{}
	if s.Restart != nil {
		last = *s.Restart
	}
	switch {
	case next.Revision != last.Revision+1:
		return errors.New("the restart has changed meanwhile")
	case next.ID == "":
		return errors.New("a restart needs an ID")
	case next.ID != last.ID && last.Running():
		return errors.New("another restart is under way")
	case next.ID == last.ID && !last.Running():
		return fmt.Errorf("the restart is already %s", last.Status)
	}
	if c.Primary != "" {
		if err := s.startSwitchover(Switchover{At: at}); err != nil {
			return err
		}
		if c.Primary == RestartInPlace {
			s.Switchover.To = s.Primary
		}
	}
	s.recordRestarted(at, last, next)
	next.Steps = slices.Clone(next.Steps)
	s.Restart = &next
	return nil
}
