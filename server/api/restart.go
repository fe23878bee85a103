package api

import (
	"fmt"
	"net/http"
	"time"

	"github.com/heliosdb/helios/failover"
)

// A Restart restarts PostgreSQL on one node after the other. Exactly one of Node, All and Pending is
// set. The order is answered when it is in the log, and [Overview].Restart shows its progress.
type Restart struct {
	Node    string `json:"node,omitempty"`
	All     bool   `json:"all,omitempty"`
	Pending bool   `json:"pending,omitempty"` // the nodes on which a restart changes something

	InPlace bool     `json:"in_place,omitempty"` // the primary keeps its role
	Force   bool     `json:"force,omitempty"`    // a server may stop although commits or a failover need it
	Limit   Duration `json:"limit,omitempty"`    // how long a step may wait for its turn, and for its node; 5 minutes if 0
	// ID identifies the order in the Overview. An order with the ID of the last one does nothing. If ID is
	// "", the leader chooses one.
	ID string `json:"id,omitempty"`
}

// Matches reports whether o restarts the same nodes in the same way.
func (r Restart) Matches(o *failover.Restart) bool {
	return r.Node == o.Node && r.Pending == o.Pending && r.InPlace == o.InPlace && r.Force == o.Force
}

// maxRestartID is the largest length of Restart.ID, in bytes.
const maxRestartID = 64

// restartRoutes returns the routes of restarts.
func restartRoutes() []route {
	begin := withBody(readRestart)
	cancel := withBody(func(o *Order, _ struct{}) error { o.CancelRestart = true; return nil })
	return []route{
		orderRoute(http.MethodPost, "/v1/restart", begin), dryRunRoute(http.MethodPost, "/v1/restart", begin),
		orderRoute(http.MethodPost, "/v1/restart/cancel", cancel), dryRunRoute(http.MethodPost, "/v1/restart/cancel", cancel),
	}
}

func readRestart(o *Order, b Restart) error {
	switch {
	case boolValue(b.Node != "")+boolValue(b.All)+boolValue(b.Pending) != 1:
		return &Error{Code: CodeBadRequest, Message: `want exactly one of the fields "node", "all" and "pending"`}
	case b.Limit != 0 && time.Duration(b.Limit) < time.Second:
		return &Error{Code: CodeBadRequest, Message: fmt.Sprintf("limit: is %v; must be at least 1s", time.Duration(b.Limit))}
	case len(b.ID) > maxRestartID:
		return &Error{Code: CodeBadRequest, Message: fmt.Sprintf("id: has more than %d bytes", maxRestartID)}
	}
	o.Restart = &b
	return nil
}
