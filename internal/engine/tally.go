package engine

import (
	"github.com/heliosdb/helios/internal/offload"
	"github.com/heliosdb/helios/router"
)

// countRead counts q, which has succeeded at p, unless it is not a read. A call of functions that only read
// counts as a read, although it is sent to the primary like a write.
func (c *Cluster) countRead(shard uint64, q *query, p *place) {
	if q.stmt.Class >= router.Write || q.stmt.Count == 0 || q.stmt.TxControl {
		return
	}
	c.tally.Count(shard, p.cause)
}

// PrimaryReads returns the numbers of reads on the primary, by reason.
func (c *Cluster) PrimaryReads() map[string]uint64 { return c.tally.OnPrimary() }

// heldCause returns why a read on the connection that dc keeps is not on a replica. The statements of a
// read-only transaction share the cause of the first one.
func (dc *Conn) heldCause() offload.Reason {
	if dc.heldFor == offload.None || dc.tx != nil && dc.tx.mayUseReplica && !dc.pinned {
		return dc.heldFor
	}
	return offload.Transaction
}
