package topology

import "github.com/heliosdb/helios/wal"

// View describes the whole cluster at one moment. It is immutable once published and safe for
// concurrent use.
type View struct {
	Version  uint64       // grows by one with every view a Board publishes
	SystemID uint64       // of the cluster; 0 until a node has answered
	Timeline wal.Timeline // highest seen; 0 until a node has answered
	History  wal.History  // known beginnings of timelines
	Settings Settings     // of the primary; if there is none, of the node that answered last
	Nodes    []Node       // in the order they were declared
	Primary  int          // index in Nodes of the primary that accepts writes; -1 if there is none
	Split    bool         // there are two primaries on one timeline: writes are refused
	Settled  bool         // every node has answered or failed at least once

	// LastPrimary is the index in Nodes of the last known primary of Timeline, whatever its state
	// is now; -1 if there is none or if Split is set. It is the node to try when all nodes seem
	// down.
	LastPrimary int

	Told Announcement // what companions report; zero without companions

	// Abandoned contains the timelines above Timeline that the cluster has given up, and where they
	// began; 0/0 if that is not known. See Board.Announce.
	Abandoned wal.History

	// announced contains the beginnings of timelines that companions have reported. Companions
	// report a timeline once its primary is ready. These beginnings take precedence over what nodes
	// report.
	announced wal.History
	// firstTold is what companions reported when Timeline was first seen. If they reported nothing
	// at that time, it is their first report afterwards.
	firstTold Announcement

	// aliases has for each node the index of an earlier node that is the same server under another
	// name; -1 if there is none. It is nil if no server has two names.
	aliases []int

	expected expectation // see Board.ExpectTimeline

	decided   bool // true once all nodes were observed and one system identifier was the most frequent
	contested bool // all nodes were observed, and two system identifiers are equally frequent
}

// An expectation is the timeline that a manager reports for its cluster.
type expectation struct {
	systemID uint64
	timeline wal.Timeline
}

// Index returns the index in Nodes of the node with that name; -1 if there is none.
func (v *View) Index(name string) int {
	for i := range v.Nodes {
		if v.Nodes[i].Name == name {
			return i
		}
	}
	return -1
}

// EndOfCommits returns a position after all commits on the primary, which v must have. With synchronous_commit = off,
// they may be after the flush position. But other WAL can stay unflushed for seconds, and no replica would have it.
// So the insert position counts only if no replica shows that it has all transactions that have ended.
func (v *View) EndOfCommits() wal.LSN {
	p := &v.Nodes[v.Primary]
	for i := range v.Nodes {
		if n := &v.Nodes[i]; n.Role == RoleReplica && n.State == StateUp && n.XMin >= p.XMax && n.ReceiveLSN <= p.CurrentLSN {
			return p.CurrentLSN
		}
	}
	return max(p.CurrentLSN, p.InsertLSN)
}
