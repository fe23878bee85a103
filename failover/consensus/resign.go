package consensus

import (
	"errors"
	"time"
)

// Raft writes its log in its main goroutine, and sends heartbeats from others (dispatchLogs in its raft.go, heartbeat in
// replication.go). So a leader whose disk hangs would commit nothing, and would keep the other nodes from electing another
// one. Such a leader resigns: it sends no more messages of its term. Raft steps down when its disk is back, because it
// has not heard from a majority.

// hangLimit is how long a write of the leader may wait before the leader resigns. It is long, because nodes that all have
// slow disks cannot elect another leader in time.
func (t Timings) hangLimit() time.Duration { return 10 * t.Heartbeat }

// errResigned says why a message is not sent.
var errResigned = errors.New("the leader has resigned, because its disk hangs")

// resignIfDiskHangs resigns if the disk hangs, and the other voters that answer are a majority. If they are not, they
// could elect no leader, and the primary would lose its lease.
func (n *Node) resignIfDiskHangs(now time.Time) {
	term := n.LeaderTerm()
	if term == 0 || n.store.bolt.writes.Waiting() < n.timings.hangLimit() {
		return
	}
	if replaceable, _ := n.transport.hasMajority(n.servers(), "", term, now.Add(-n.timings.rpcTimeout())); !replaceable {
		return
	}
	if n.resignedTerm.Swap(term) == term {
		return
	}
	n.log.Warn("the disk of the leader's log hangs: letting another companion lead", "node", n.name, "term", term)
	select {
	case n.resignation <- struct{}{}:
	default:
	}
}

// hasResigned reports whether this node has given up its leadership of the term.
func (n *Node) hasResigned(term uint64) bool { return term != 0 && n.resignedTerm.Load() == term }

// waitsForDisk reports whether raft's main goroutine is held up by a write. Calls to raft would pile up meanwhile.
func (n *Node) waitsForDisk() bool { return n.store.bolt.writes.Waiting() >= n.timings.Heartbeat }

// sendHeartbeats makes raft send heartbeats at once, unless it waits for the disk.
func (n *Node) sendHeartbeats() error {
	if n.waitsForDisk() {
		return nil
	}
	return n.raft.VerifyLeader().Error()
}
