package doctor

import (
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/certs"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/client"
)

// A Severity is the importance of a finding.
type Severity string

const (
	// Problem needs action: something does not work, or will fail when it is needed.
	Problem Severity = "problem"
	// Note is a deliberate setting that operators should know about.
	Note Severity = "note"
)

// A Level says how urgent a finding is.
type Level string

const (
	// LevelOutage means that no write is acknowledged, or that this cannot be known.
	LevelOutage Level = "outage"
	// LevelRisk is any other [Problem].
	LevelRisk Level = "risk"
	// LevelNote is a [Note].
	LevelNote Level = "note"
)

// A Finding is one result of a check.
type Finding struct {
	Code     string   `json:"code"` // for programs
	Severity Severity `json:"severity"`
	Node     string   `json:"node,omitempty"` // the nodes concerned, with commas between them; "" for the whole cluster
	What     string   `json:"what"`
	Why      string   `json:"why"`
	Fix      string   `json:"fix"` // a command, or another step

	Level    Level  `json:"level"`              // of the cause, if there is one
	Cause    string `json:"cause,omitempty"`    // code of the finding before this one from which it only follows
	Nodes    List   `json:"nodes,omitempty"`    // the names in Node
	Commands List   `json:"commands,omitempty"` // the commands in Fix
}

// Headline returns the nodes and what is wrong with them.
func (f Finding) Headline() string {
	if f.Node == "" {
		return f.What
	}
	return f.Node + ": " + f.What
}

// A picture contains all answers.
type picture struct {
	Now        time.Time
	Addrs      []string          // addresses of companions, as given
	Err        error             // why no companion answered
	Overview   *api.Overview     // from the first companion that answered; nil if none did
	Companions []companionAnswer // one for each member
	Servers    []serverAnswer    // queried over SQL
	Local      machineAnswer
	Parameters *api.Parameters // nil if they are unknown

	secrets []string // to remove from findings
	apart   bool     // see Request.Apart
}

// A companionAnswer is the answer of one companion.
type companionAnswer struct {
	Member failover.Member
	Err    error         // why it did not answer
	Sight  *client.Sight // nil if Err is set
	Later  *client.Sight // a second answer, for comparison; nil if there was none
}

// A serverAnswer is the answer of one PostgreSQL server over SQL.
type serverAnswer struct {
	Node         string // the member's name, or the address if it is no member
	Addr         string
	Err          error
	Member       bool // true if Node is the name of a member
	InRecovery   bool
	ReplayPaused bool
	StartedAt    time.Time
	SystemID     uint64
	Settings     map[string]string
	Pending      []string // settings that wait for a restart
	Slots        []slotAnswer
	Unarchived   string // the WAL file that could not be archived at the last attempt; "" if archiving works

	Databases []databaseAnswer
}

// A slotAnswer is a replication slot.
type slotAnswer struct {
	Name   string
	Active bool
	Status string // wal_status: reserved, extended, unreserved or lost
	Held   int64  // bytes of WAL that the slot retains

	Logical     bool
	Failover    bool // true: the server copies the slot to its standbys
	Synced      bool // true on a standby: the slot is a copy of the primary's
	CanFailover bool // true: this version of PostgreSQL can copy slots
}

// machineAnswer contains the results for this machine.
type machineAnswer struct {
	PGData     string // "" if not given
	Control    *pgctl.ControlData
	ControlErr error
	Problems   []pgctl.Problem // of the server running in PGData
	Access     []pgctl.Problem // rules that let everybody log in without a password
	Disks      []diskAnswer
	Certs      []certs.Info
	CertsErr   error
	Jumped     time.Duration // how far the wall clock has jumped during the check
}

// A diskAnswer is the free space for a directory.
type diskAnswer struct {
	What, Dir   string
	Free, Total uint64
}
