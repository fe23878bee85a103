package engine

import (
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

// SharedReads returns the number of reads that were answered in a round trip with others.
func (c *Cluster) SharedReads() uint64 { return c.sharing.Shared() }
