package api

import (
	"fmt"
	"net/http"
)

// An Upgrade begins the change of all nodes to another major version of PostgreSQL. It names no programs:
// each node finds them by its own configuration.
type Upgrade struct {
	To int `json:"to"` // major version
	// SeparateArchive confirms that the WAL archive keeps the files of different major versions apart.
	SeparateArchive bool `json:"separate_archive,omitempty"`
}

// A Rollback ends a major upgrade that is not finished, and returns to the old version.
type Rollback struct {
	AcceptLoss bool `json:"accept_loss,omitempty"` // proceed even if the new version may have taken writes, which are lost
}

// IsUpgrade reports whether the order begins, finishes or rolls back a major upgrade.
func (o Order) IsUpgrade() bool {
	return o.Upgrade != nil || o.RollBackUpgrade != nil || o.FinishUpgrade
}

// upgradeRoutes returns the routes of the orders of a major upgrade, and of their dry runs.
func upgradeRoutes() []route {
	both := func(path string, read func(http.ResponseWriter, *http.Request) (Order, error)) []route {
		return []route{orderRoute(http.MethodPost, path, read), dryRunRoute(http.MethodPost, path, read)}
	}
	all := both("/v1/upgrade", withBody(readUpgrade))
	all = append(all, both("/v1/upgrade/rollback", withBody(func(o *Order, b Rollback) error { o.RollBackUpgrade = &b; return nil }))...)
	return append(all, both("/v1/upgrade/finish", withBody(func(o *Order, _ struct{}) error { o.FinishUpgrade = true; return nil }))...)
}

func readUpgrade(o *Order, b Upgrade) error {
	if b.To < 14 || b.To > 99 { // helios runs PostgreSQL 13 or newer
		return &Error{Code: CodeBadRequest, Message: fmt.Sprintf("to: %d is not a major version that PostgreSQL can be upgraded to", b.To), Hint: `example: {"to": 17}`}
	}
	o.Upgrade = &b
	return nil
}
