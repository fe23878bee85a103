package api

import (
	"context"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal/relay"
)

// A Cluster is the state of a companion and the operations on it. Its methods are called
// concurrently. All except Do return at once.
type Cluster interface {
	// State returns this companion's copy of the cluster state. It is never nil.
	State() *failover.State
	// Bulletin returns the newest bulletin, or nil if there is none yet, and a channel
	// that is closed when a newer one arrives. The bulletin does not change.
	Bulletin() (*topology.Bulletin, <-chan struct{})
	// Local returns the present state of this node. Node is always set.
	Local() failover.Report
	// Leader returns the name and address of the companion that leads the log. Both are ""
	// if there is no leader.
	Leader() (name, addr string)
	// LeaseRemaining returns how long this node may still confirm commits, or 0 if the node
	// has no lease.
	LeaseRemaining() time.Duration
	// Consensus returns the state of the Raft log at this companion.
	Consensus() Consensus
	// Lag returns the lag of the replicas, or nil if nothing has been measured yet. The value is a
	// stats.Report. Its type here is any, so that this package does not import lag/stats.
	Lag() any
	// WAL returns the state of this companion's relay. It returns false if the companion has no
	// relay.
	WAL() (relay.Status, bool)
	// Do carries out an order, here or through the leader. It returns when the order is
	// done or has failed. An *Error in the returned error is passed to the client
	// unchanged.
	Do(ctx context.Context, o Order) error
}

// Consensus is the state of the Raft log at one companion.
type Consensus struct {
	Term        uint64        // the current Raft term
	Committed   uint64        // index of the last entry known to be committed
	Applied     uint64        // index of the last entry applied to State
	LastContact time.Duration // time since the last contact with the leader; 0 at the leader
}

// An Order is an operator's command to the cluster. Exactly one field besides By and ForceReinit is set.
type Order struct {
	By string `json:"by,omitempty"` // who gave the order, for logs and the history

	Switchover  *Switchover    `json:"switchover,omitempty"`
	Failover    *Failover      `json:"failover,omitempty"`
	Promote     string         `json:"promote,omitempty"` // the new primary; by switchover if the old one is up, otherwise by failover
	Pause       *bool          `json:"pause,omitempty"`   // true: pause automatic failover; false: resume it
	Maintenance *Maintenance   `json:"maintenance,omitempty"`
	Settings    *SettingsPatch `json:"settings,omitempty"`
	Reinit      string         `json:"reinit,omitempty"` // a node whose data directory is replaced by a new copy
	Remove      string         `json:"remove,omitempty"` // a node to remove from the cluster

	ForceReinit  bool   `json:"force_reinit,omitempty"`  // with Reinit: even if the node may have acknowledged commits that the primary lacks
	CancelReinit string `json:"cancel_reinit,omitempty"` // a node whose clone is ended
	Halting      string `json:"halting,omitempty"`       // with Switchover: the node that asks for it because it is shut down

	Upgrade         *Upgrade  `json:"upgrade,omitempty"`
	RollBackUpgrade *Rollback `json:"rollback_upgrade,omitempty"`
	FinishUpgrade   bool      `json:"finish_upgrade,omitempty"` // the nodes delete their data from before the upgrade

	Restart       *Restart `json:"restart,omitempty"`
	CancelRestart bool     `json:"cancel_restart,omitempty"`

	Parameters *ParametersPatch `json:"parameters,omitempty"`
	HBA        *HBAPatch        `json:"hba,omitempty"`

	DismissSlot string `json:"dismiss_slot,omitempty"` // a logical slot whose loss an operator has dealt with
}

// Name returns the name of the order, such as "switchover".
func (o Order) Name() string {
	switch {
	case o.Switchover != nil:
		return "switchover"
	case o.Failover != nil:
		return "failover"
	case o.Promote != "":
		return "promote"
	case o.Pause != nil && *o.Pause:
		return "pause"
	case o.Pause != nil:
		return "resume"
	case o.Maintenance != nil:
		return "maintenance"
	case o.Settings != nil:
		return "settings"
	case o.Restart != nil:
		return "restart"
	case o.CancelRestart:
		return "cancel_restart"
	case o.Parameters != nil:
		return "parameters"
	case o.HBA != nil:
		return "hba"
	case o.Reinit != "":
		return "reinit"
	case o.CancelReinit != "":
		return "cancel_reinit"
	case o.Upgrade != nil:
		return "upgrade"
	case o.RollBackUpgrade != nil:
		return "rollback_upgrade"
	case o.FinishUpgrade:
		return "finish_upgrade"
	case o.DismissSlot != "":
		return "dismiss"
	case o.Remove != "":
		return "remove"
	default:
		return "nothing"
	}
}

// A Switchover hands the primary's role to another node. No commit is lost.
type Switchover struct {
	To    string `json:"to,omitempty"`    // "": the leader chooses
	Force bool   `json:"force,omitempty"` // proceed even if logical replication slots are lost
}

// A Failover makes another node the primary without the cooperation of the present one.
type Failover struct {
	To         string `json:"to,omitempty"`          // "": the leader chooses
	Force      bool   `json:"force,omitempty"`       // proceed even if acknowledged commits may be lost
	AcceptLoss string `json:"accept_loss,omitempty"` // with Force: the name of the node whose commits may be lost
}

// A Maintenance begins or ends the maintenance of a node. During maintenance the node is not
// elected, and commits do not wait for it.
type Maintenance struct {
	Node string `json:"node"`
	On   bool   `json:"on"`
}

// A Target names the node of an order.
type Target struct {
	Node string `json:"node"`
}

// A Dismissal names a logical replication slot whose loss is no longer to be reported.
type Dismissal struct {
	Slot string `json:"slot"`
}
