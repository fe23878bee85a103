package consensus

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// Snapshot makes raft write a snapshot and delete all older entries.
func (n *Node) Snapshot() error {
	c := n.raft.ReloadableConfig()
	c.TrailingLogs = 0
	if err := n.raft.ReloadConfig(c); err != nil {
		return err
	}
	return n.raft.Snapshot().Error()
}

// HeartbeatTimeout returns raft's current HeartbeatTimeout.
func (n *Node) HeartbeatTimeout() time.Duration { return n.raft.ReloadableConfig().HeartbeatTimeout }

// VerifyAsRaftDoes verifies the leadership with raft's method alone.
func (n *Node) VerifyAsRaftDoes() error { return n.raft.VerifyLeader().Error() }

// NewRaftLog returns the adapter that raft logs to.
var NewRaftLog = newRaftLog

// RepeatAfter is the time after which a warning is repeated.
const RepeatAfter = repeatAfter

// RaftCommitInterval is half of the longest time until raft itself checks a follower.
const RaftCommitInterval = raftCommitInterval

// Target returns an address with the name of the intended node.
func Target(name, addr string) raft.ServerAddress {
	return target(raft.ServerID(name), raft.ServerAddress(addr))
}

// Reencode encodes every entry of a bbolt file again and returns their number. The error names the
// first entry whose encoding differs.
func Reencode(path string) (entries int, err error) {
	b, err := openBolt(path)
	if err != nil {
		return 0, err
	}
	defer b.Close()
	err = b.db.View(func(tx *bbolt.Tx) error {
		return tx.Bucket(entriesBucket).ForEach(func(key, stored []byte) error {
			index, err := parseNumber(key)
			if err != nil {
				return err
			}
			var entry raft.Log
			if err := b.GetLog(index, &entry); err != nil {
				return err
			}
			again, err := encodeEntry(&entry)
			if err != nil || !bytes.Equal(again, stored) {
				return fmt.Errorf("entry %d is encoded as %q, but was stored as %q: %w", index, again, stored, err)
			}
			entries++
			return nil
		})
	})
	return entries, err
}

// Reach calls a node without changing anything in the log.
func (n *Node) Reach(ctx context.Context, name, addr string) error {
	return n.checkReachable(ctx, name, addr)
}

// HangDisk makes the writes of the store wait until resume is called.
func (n *Node) HangDisk() (resume func()) {
	resumed := make(chan struct{})
	hang := func() { <-resumed }
	n.store.bolt.beforeWrite.Store(&hang)
	return func() { close(resumed) }
}
