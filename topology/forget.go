package topology

import (
	"slices"
	"time"
)

// Forget makes all nodes unknown, as on a new board, and returns the newest view. Call it when the probes pause.
// The cluster keeps its system identifier and its timelines, so that an old primary is still refused.
func (b *Board) Forget() *View {
	return b.publish(func(prev *View) *View {
		b.primary.forget()
		nodes, now := slices.Clone(prev.Nodes), time.Now()
		for i := range nodes {
			nodes[i].forget()
			nodes[i].doubted, nodes[i].XMax = now, prev.Nodes[i].XMax // a new primary may reuse the transaction IDs below
		}
		v := nextView(prev, nodes)
		v.LastPrimary = -1
		return v
	})
}
