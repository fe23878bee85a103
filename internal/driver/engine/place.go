package engine

import (
	"github.com/heliosdb/helios/internal/driver/fresh"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/offload"
	"github.com/heliosdb/helios/wal"
)

// A place is the node for a statement, with the reason. Only chooser.decide chooses nodes.
type place struct {
	node         *nodes.Node
	replica      bool   // whether the node was chosen as a replica
	unlocated    uint64 // number of the session's newest write whose position this read must also find out; 0 for none
	unflushed    bool   // whether these writes may have been committed without waiting for their flush
	checkVisible bool   // whether the primary must first prove that it shows what the session has read on replicas
	reason       string // explains the choice, for Explain

	need   fresh.Need   // what a replica must have; not known while a global read waits for the primary's position
	result fresh.Result // no row of a replica reaches the application unless it is fresh
	minLSN wal.LSN      // the position in need, or a guess of it; only the choice of a replica and the wait for one depend on it

	cause offload.Reason // why the node is not a replica, for the counters
}

func (p *place) require(need fresh.Need) { p.need, p.minLSN = need, need.LSN() }

// verify sets p.result, and reports whether that is fresh.
func (p *place) verify(e fresh.Evidence) bool {
	p.result = fresh.Verify(p.need, e)
	return p.result.Fresh()
}

// mustProve reports whether the node is a replica whose rows need further evidence.
func (p *place) mustProve() bool { return p.replica && !p.result.Fresh() }
