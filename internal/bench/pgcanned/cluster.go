package pgcanned

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"

	"github.com/heliosdb/helios/wal"
)

// SystemID and Timeline are the same for every cluster.
const (
	SystemID = 7412983712346789012
	Timeline = wal.Timeline(1)

	version  = "15.18"
	began    = wal.LSN(0x1000000) // end of the WAL of a new cluster
	perWrite = 0x100              // bytes of WAL for each commit
)

// A Cluster is a number of nodes that share one WAL.
type Cluster struct {
	nodes    []*Node
	position atomic.Uint64 // end of the WAL
}

// A Node is one server of a cluster.
type Node struct {
	name    string
	cluster *Cluster
	started int64 // start time of the server in µs; no two nodes have the same
	primary atomic.Bool
	held    atomic.Uint64 // fixed replay position of a replica; 0 if it follows the primary
	dials   atomic.Int64

	capacity atomic.Pointer[capacity] // nil if queries take no time
}

// NewCluster returns a cluster of n nodes named n1, n2 and so on. The first is the primary.
func NewCluster(n int) *Cluster {
	c := &Cluster{nodes: make([]*Node, n)}
	c.position.Store(uint64(began))
	for i := range c.nodes {
		c.nodes[i] = &Node{name: fmt.Sprintf("n%d", i+1), cluster: c, started: 1_700_000_000_000_000 + int64(i)}
	}
	c.nodes[0].primary.Store(true)
	return c
}

// Node returns the i-th node, counted from 1.
func (c *Cluster) Node(i int) *Node { return c.nodes[i-1] }

// DSN returns the DSN for a driver, with all nodes. Scheme is helios or postgres. Params are added
// to the DSN, such as "consistency=session".
func (c *Cluster) DSN(scheme string, params ...string) string {
	hosts := make([]string, len(c.nodes))
	for i, n := range c.nodes {
		hosts[i] = n.name
	}
	params = append([]string{"sslmode=disable"}, params...)
	return fmt.Sprintf("%s://app:hush@%s/shop?%s", scheme, strings.Join(hosts, ","), strings.Join(params, "&"))
}

// Dial connects to the node in addr. It can be used as a pgconn.DialFunc and with
// helios.WithDialFunc.
func (c *Cluster) Dial(_ context.Context, _, addr string) (net.Conn, error) {
	name, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	for _, n := range c.nodes {
		if n.name == name {
			n.dials.Add(1)
			return newConn(n), nil
		}
	}
	return nil, fmt.Errorf("pgcanned: there is no node %s", name)
}

// Lookup returns the name itself as the address. It is a pgconn.LookupFunc.
func (c *Cluster) Lookup(_ context.Context, host string) ([]string, error) {
	return []string{host}, nil
}

// Position returns the end of the cluster's WAL.
func (c *Cluster) Position() wal.LSN { return wal.LSN(c.position.Load()) }

// Grow adds the WAL of one commit and returns the new end.
func (c *Cluster) Grow() wal.LSN { return wal.LSN(c.position.Add(perWrite)) }

// Name returns the node's name, which is also its host name.
func (n *Node) Name() string { return n.name }

// Dials returns the number of connections that were made to the node.
func (n *Node) Dials() int64 { return n.dials.Load() }

// SetPrimary makes the node the primary, or a replica. Its connections report the change with their
// next response, like those of a real server.
func (n *Node) SetPrimary(primary bool) { n.primary.Store(primary) }

// HoldReplay stops a replica's replay at lsn. With 0 it follows the primary again.
func (n *Node) HoldReplay(lsn wal.LSN) { n.held.Store(uint64(lsn)) }

// visible returns the WAL position that queries on the node see.
func (n *Node) visible() wal.LSN {
	if held := wal.LSN(n.held.Load()); held != 0 && !n.primary.Load() {
		return held
	}
	return n.cluster.Position()
}
