package api

import (
	"slices"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// An Overview is the answer to GET /v1/cluster.
type Overview struct {
	Companion  string               `json:"companion"` // the companion that answers
	Leader     Leader               `json:"leader"`
	SystemID   uint64               `json:"system_id,string"` // PostgreSQL's system identifier; 0 before the first primary
	Epoch      failover.Epoch       `json:"epoch"`
	Phase      failover.Phase       `json:"phase"`
	Primary    string               `json:"primary"` // elected in Epoch, even if it is unreachable; Bulletin names the primary that takes writes
	Timeline   wal.Timeline         `json:"timeline"`
	SwitchLSN  wal.LSN              `json:"switch_lsn"` // where Timeline began
	Paused     bool                 `json:"paused"`
	Settings   Settings             `json:"settings"`
	SyncSet    failover.SyncSet     `json:"sync_set"`
	Members    []failover.Member    `json:"members"`              // sorted by name
	Switchover *failover.Switchover `json:"switchover,omitempty"` // the one in progress
	Bulletin   *topology.Bulletin   `json:"bulletin,omitempty"`   // nil if there is none yet

	Upgrade failover.Upgrade  `json:"upgrade,omitzero"`  // the last major upgrade
	Restart *failover.Restart `json:"restart,omitempty"` // the last order to restart servers; nil if there was none
}

// IsStranger reports whether the answering companion is missing from the members that it
// lists. Such a companion was removed from the cluster and gets no updates.
func (o *Overview) IsStranger() bool {
	return len(o.Members) > 0 && !slices.ContainsFunc(o.Members, func(m failover.Member) bool { return m.Name == o.Companion })
}

// A Leader is the companion that leads the log.
type Leader struct {
	Name    string `json:"name"`    // "" if there is no leader
	Address string `json:"address"` // host:port of its companion
}

// A History is the answer to GET /v1/history.
type History struct {
	Transitions []Transition `json:"transitions"` // newest last
	// Restarts are the ordered restarts of replicas, newest last.
	Restarts []failover.Restarted `json:"restarts,omitempty"`
}

// A Transition describes how an epoch got its primary, or why it got none. Its durations
// are in milliseconds.
type Transition struct {
	failover.Transition

	Timing Timing `json:"timing"`
}

// A Timing contains the durations of the steps of a transition.
type Timing struct {
	DetectMS  float64 `json:"detect_ms"`  // from the last sign that the old primary took writes to the decision
	FenceMS   float64 `json:"fence_ms"`   // until the fence is committed
	SealMS    float64 `json:"seal_ms"`    // until enough standbys are sealed
	ElectMS   float64 `json:"elect_ms"`   // until the election is committed
	PromoteMS float64 `json:"promote_ms"` // until the new primary takes writes
	TotalMS   float64 `json:"total_ms"`   // the sum: the time without writes
}

// historyOf converts transitions for an answer.
func historyOf(list []failover.Transition) History {
	h := History{Transitions: make([]Transition, 0, len(list))}
	for _, t := range list {
		h.Transitions = append(h.Transitions, Transition{Transition: t, Timing: timingOf(t.Timing)})
	}
	return h
}

func timingOf(t failover.Timing) Timing {
	return Timing{
		DetectMS: milliseconds(t.Detect), FenceMS: milliseconds(t.Fence), SealMS: milliseconds(t.Seal),
		ElectMS: milliseconds(t.Elect), PromoteMS: milliseconds(t.Promote),
		TotalMS: milliseconds(t.Detect + t.Fence + t.Seal + t.Elect + t.Promote),
	}
}

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// Done is the answer to an order that was carried out: the state of the cluster, as far
// as the answering companion knows it.
type Done struct {
	Order   string         `json:"order"` // see Order.Name
	Epoch   failover.Epoch `json:"epoch"`
	Phase   failover.Phase `json:"phase"`
	Primary string         `json:"primary"`
	Paused  bool           `json:"paused"`
}

// A Health is the answer to a load balancer's check. The HTTP status gives the result:
// 200 for yes, 503 for no.
type Health struct {
	OK        bool                 `json:"ok"`
	Reason    string               `json:"reason,omitempty"` // why the answer is no
	Node      string               `json:"node"`
	Role      string               `json:"role"` // primary, replica, witness or unknown
	Postgres  failover.ServerState `json:"postgres"`
	Epoch     failover.Epoch       `json:"epoch"`
	Timeline  wal.Timeline         `json:"timeline"`
	LeaseMS   float64              `json:"lease_ms"`             // how long a primary may still confirm commits
	LagMS     *float64             `json:"lag_ms,omitempty"`     // of a replica; nil if unknown
	Behind    *uint64              `json:"behind,omitempty"`     // of a replica, in bytes of WAL; nil if unknown
	ReplayLSN wal.LSN              `json:"replay_lsn,omitempty"` // of a replica
}
