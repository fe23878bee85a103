package nodes

import (
	"slices"

	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/topology"
)

// proofOf returns the proof that the server of a probe permits.
//
// Sessions, tables and the view keep their positions for good, and transaction IDs cannot be compared with WAL positions. So if
// the WAL functions are revoked while the driver uses them, it goes on without any position until they are granted again:
// proofOf removes the positions from o. Only a new primary ends that, because its timeline is not known.
func (n *Node) proofOf(o *topology.Observation) front.Proof {
	if o.Timeline != front.Timeline {
		return front.ByWAL
	}
	view := n.set.board.Peek()
	v := In(view, n.name)
	usedWAL := v != nil && v.Timeline != 0 && view.Timeline != front.Timeline
	switch {
	case usedWAL && (o.Role == topology.RoleReplica || (v.Role == topology.RolePrimary && v.StartedAt.Equal(o.StartedAt))):
		o.Timeline, o.TimelineLSN, o.CurrentLSN, o.InsertLSN, o.ReceiveLSN, o.ReplayLSN = 0, 0, 0, 0, 0, 0
		o.Replayed, o.Snapshot = false, ""
		return front.NoProof
	case o.XMax == 0:
		return front.NoProof
	default:
		return front.ByXID
	}
}

// refuseProof notes that n permits no better proof than p.
func (s *Set) refuseProof(n *Node, p front.Proof) {
	switch {
	case p == front.ByWAL || front.Proof(s.proof.Swap(uint32(p))) == p:
	case p == front.ByXID:
		s.cfg.Log.Warn("server refuses WAL functions: replicas prove transaction IDs, and lost writes are not noticed", "node", n.name)
	default:
		s.cfg.Log.Warn("server permits no proof of freshness: reads that must see a write use the primary", "node", n.name)
	}
}

// resumeProof goes back to WAL positions when all nodes that are up permit them again.
func (s *Set) resumeProof() {
	if s.Proof() == front.ByWAL || s.board.Peek().Timeline == front.Timeline {
		return
	}
	refuses := func(n *Node) bool {
		p := n.Path()
		return p != nil && p.Proof != front.ByWAL && !n.isDown()
	}
	if !slices.ContainsFunc(s.All(), refuses) {
		s.proof.Store(uint32(front.ByWAL))
		s.cfg.Log.Info("servers permit WAL functions again")
	}
}
