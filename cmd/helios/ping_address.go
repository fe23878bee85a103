package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/front"
)

// addressAnswer is what ping has found at one address.
type addressAnswer struct {
	Address    string   `json:"address"`
	Servers    int      `json:"servers"` // that have answered; a pooler in transaction mode counts as one
	Pooler     string   `json:"pooler,omitempty"`
	PoolerMode string   `json:"pooler_mode,omitempty"` // session, transaction or unknown
	Proof      string   `json:"proof,omitempty"`       // wal, xid or none
	Notes      []string `json:"notes,omitempty"`       // what that means for a program
}

// addressesOf groups nodes by their address, in the order of the nodes.
func addressesOf(nodes []helios.NodeStatus) (all []addressAnswer) {
	for i := range nodes {
		n := &nodes[i]
		at := slices.IndexFunc(all, func(a addressAnswer) bool { return a.Address == n.Address })
		if at < 0 {
			at, all = len(all), append(all, addressAnswer{Address: n.Address})
		}
		if a := &all[at]; !n.SeenAt.IsZero() {
			a.Servers++
			a.Pooler, a.PoolerMode = cmp.Or(a.Pooler, n.Pooler), cmp.Or(a.PoolerMode, n.PoolerMode)
			if a.Proof == "" || (lacksWAL(n.Proof) && a.Proof != "none") {
				a.Proof = n.Proof
			}
		}
	}
	for i := range all {
		_, all[i].Notes = all[i].findings()
	}
	return all
}

// lacksWAL reports whether a proof is one for servers without the WAL functions.
func lacksWAL(proof string) bool { return proof == "xid" || proof == "none" }

// findings returns what distinguishes the address from that of one ordinary server, and the consequences.
func (a *addressAnswer) findings() (found, notes []string) {
	if a.Servers > 1 {
		found = append(found, fmt.Sprintf("%d servers", a.Servers))
		notes = append(notes, "Each server is a node with its own pool: pool_max_conns counts for each.")
	}
	if a.Pooler != "" {
		found = append(found, a.Pooler)
	}
	if a.Pooler == front.SplittingPooler {
		return found, append(notes, "It sends reads to replicas by itself, so reads may miss writes, also with consistency=strong.",
			"Set load_balance_mode = off, or name the servers in the connection string.")
	}
	switch a.PoolerMode {
	case "session":
		notes = append(notes, "All statements work. Each open connection of the driver keeps one of the pooler's connections.")
	case "unknown":
		notes = append(notes, "The pooler must not send reads to replicas by itself, or they may miss writes.",
			"The driver assumes transaction mode. If the pooler is in session mode, add pooler=session.")
		fallthrough
	case "transaction":
		notes = append(notes,
			"SET, session locks, temporary tables, LISTEN and PREPARE are refused. Transactions and SET LOCAL work.",
			"Reads see your writes. Strong reads use the primary.")
	}
	switch a.Proof {
	case "xid":
		found = append(found, "no WAL functions")
		notes = append(notes,
			"Reads see your writes, by transaction ID. A long transaction keeps them on the primary.",
			"The driver does not notice writes that a failover loses, and cannot look up a commit whose answer was lost.")
	case "none":
		found = append(found, "no WAL functions", "no pg_current_snapshot")
		notes = append(notes, "Reads that must see a write use the primary. To use replicas, grant EXECUTE on these functions.")
	}
	return found, notes
}

// text returns the paragraph for the address; "" if it leads to one ordinary server, or to none.
func (a *addressAnswer) text() string {
	found, notes := a.findings()
	if len(found) == 0 {
		return ""
	}
	return fmt.Sprintf("\n%s: %s\n  %s\n", a.Address, strings.Join(found, ", "), strings.Join(notes, "\n  "))
}
