package consensus

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// locatedFor is how long an address that was given to [Node.Locate] is used.
const locatedFor = 10 * time.Second

// An addressBook has the addresses of nodes that are not where the log says.
type addressBook struct {
	mu      sync.Mutex
	located map[raft.ServerID]location
}

type location struct {
	addr  raft.ServerAddress
	until time.Time
}

// find returns the address of a node. logged is its address in the log.
func (b *addressBook) find(id raft.ServerID, logged raft.ServerAddress) raft.ServerAddress {
	b.mu.Lock()
	defer b.mu.Unlock()
	if l, ok := b.located[id]; ok && time.Now().Before(l.until) {
		return l.addr
	}
	return logged
}

// Locate makes this node reach another one at addr for some seconds, whatever the log says. Only a
// leader can change an address in the log, and there is no leader if most addresses have changed.
func (n *Node) Locate(name, addr string) {
	b := &n.transport.book
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.located == nil {
		b.located = map[raft.ServerID]location{}
	}
	b.located[raft.ServerID(name)] = location{raft.ServerAddress(addr), time.Now().Add(locatedFor)}
}

// SetAddress changes the address of a node in the log. The node keeps its vote or the lack of one,
// and need not answer. Only the leader can do this.
func (n *Node) SetAddress(ctx context.Context, name, addr string) error {
	for _, s := range n.servers() {
		if string(s.ID) == name { // AddNonvoter does not demote a voter (nextConfiguration in raft's configuration.go)
			return n.call(ctx, func() error { return n.raft.AddNonvoter(s.ID, raft.ServerAddress(addr), 0, timeLeft(ctx)).Error() })
		}
	}
	return fmt.Errorf("consensus: %s is not a member", name)
}
