package nodes

import (
	"time"

	"github.com/heliosdb/helios/topology"
)

// A listedLag is the lag of a replica according to a directory. It replaces the estimate from probes. That one
// is too high while a long transaction keeps a replica from proving transaction IDs.
type listedLag struct {
	lag   time.Duration
	until time.Time // when it becomes too old
}

// or returns the lag, or estimate if l is nil or too old.
func (l *listedLag) or(estimate time.Duration) time.Duration {
	if l == nil || time.Now().After(l.until) {
		return estimate
	}
	return l.lag
}

// noteLags gives the nodes the lags of the listing. They stay valid if one query fails.
func (r *roster) noteLags(view *topology.View) {
	s := r.set
	until := r.heardAt.Add(2*time.Duration(r.every)*s.probeInterval() + s.cfg.ProbeTimeout)
	for _, m := range r.listing.Members {
		name := r.nodeOf(view, m.Addr)
		if n, v := s.node(name), In(view, name); n != nil && v != nil && m.Lag >= 0 {
			n.fitness.listed.Store(&listedLag{m.Lag, until})
			n.fitness.setLag(v.Lag)
		}
	}
}
