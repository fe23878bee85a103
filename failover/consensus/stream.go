package consensus

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// StreamMagic is the first byte of every stream between two nodes. A shared port recognizes the
// connections of the consensus by it.
const StreamMagic = 0x01

// greetingTimeout is how long a node waits for the greeting on an accepted connection.
const greetingTimeout = 5 * time.Second

// An Address is a host:port as a [net.Addr]. The host may be a host name, which the other nodes
// resolve.
type Address string

// Network returns "tcp".
func (Address) Network() string { return "tcp" }

func (a Address) String() string { return string(a) }

// A StreamLayer carries the streams between nodes over a port that is shared with other protocols.
// It belongs to one [Node], which closes it.
//
// The node that dials sends a greeting and waits for the answer:
//
//	StreamMagic, 8 bytes: cluster ID, 1 byte: n, n bytes: name of the intended node
//	1 byte: accepted, or the reason why not
//
// The listener must return connections with the complete greeting, including StreamMagic. Code that
// looks at the first byte to choose the protocol must not consume it (MSG_PEEK, or a reader that
// returns it again).
type StreamLayer struct {
	listener  net.Listener
	advertise net.Addr
	dial      func(ctx context.Context, addr string) (net.Conn, error)
	self      *identity // set before the first connection

	mu       sync.Mutex
	closed   bool
	open     map[*stream]struct{}
	accepted sync.WaitGroup // accepted streams that raft has not closed yet; no more are added after Close
}

// NewStreamLayer returns a layer that uses a listener and a function to dial other nodes. The other
// nodes reach this one at advertise; see [Address]. dial returns a connection to a companion on
// which no application data was sent.
func NewStreamLayer(listener net.Listener, advertise net.Addr, dial func(ctx context.Context, addr string) (net.Conn, error)) *StreamLayer {
	return &StreamLayer{listener: listener, advertise: advertise, dial: dial, open: map[*stream]struct{}{}}
}

// Accept returns the next connection. The first Read, not Accept, waits for the greeting.
func (l *StreamLayer) Accept() (net.Conn, error) {
	conn, err := l.listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.add(&stream{Conn: conn, layer: l, greeted: sync.OnceValue(func() error {
		err := l.self.answer(conn)
		// Tell a shared port that this connection has sent a valid greeting. The port limits the number
		// of connections without one.
		if port, ok := l.listener.(interface{ Proved(conn net.Conn) }); ok && err == nil {
			port.Proved(conn)
		}
		return err
	})})
}

// Dial opens a stream to a node. The address includes the name of the node; see [target].
func (l *StreamLayer) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	name, addr := splitTarget(to)
	ctx, cancel := context.WithTimeoutCause(context.Background(), timeout, fmt.Errorf("no answer within %v", timeout))
	defer cancel()
	conn, err := l.dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	deadline, _ := ctx.Deadline()
	if err := errors.Join(conn.SetDeadline(deadline), l.self.greet(conn, name), conn.SetDeadline(time.Time{})); err != nil {
		return nil, errors.Join(fmt.Errorf("%s at %s: %w", name, addr, err), conn.Close())
	}
	return l.add(&stream{Conn: conn, layer: l})
}

// Addr returns the address at which the other nodes reach this one.
func (l *StreamLayer) Addr() net.Addr { return l.advertise }

// Close closes the listener and every stream.
func (l *StreamLayer) Close() error {
	l.mu.Lock()
	l.closed = true
	open := l.open
	l.open = nil
	l.mu.Unlock()
	err := l.listener.Close()
	for s := range open {
		_ = s.Conn.Close() // the stream's remaining data is no longer needed
	}
	return err
}

// wait waits until raft has closed every accepted stream.
func (l *StreamLayer) wait() { l.accepted.Wait() }

func (l *StreamLayer) add(s *stream) (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil, errors.Join(net.ErrClosed, s.Conn.Close())
	}
	l.open[s] = struct{}{}
	if s.greeted != nil {
		l.accepted.Add(1)
	}
	return s, nil
}

// A stream is a connection between two nodes.
type stream struct {
	net.Conn
	layer   *StreamLayer
	greeted func() error // for an accepted stream: reads and answers the greeting, once
	closing sync.Once
}

// Read handles the greeting first. Raft reads before it writes.
func (s *stream) Read(p []byte) (int, error) {
	if s.greeted != nil {
		if err := s.greeted(); err != nil {
			return 0, err
		}
	}
	return s.Conn.Read(p)
}

// Close closes the connection.
func (s *stream) Close() error {
	s.closing.Do(func() {
		s.layer.mu.Lock()
		delete(s.layer.open, s)
		s.layer.mu.Unlock()
		if s.greeted != nil {
			s.layer.accepted.Done()
		}
	})
	return s.Conn.Close()
}

// target combines an address with the name of the intended node, as Dial needs it. Raft does not
// interpret the result.
func target(name raft.ServerID, addr raft.ServerAddress) raft.ServerAddress {
	return raft.ServerAddress(string(name) + "@" + string(addr))
}

func splitTarget(to raft.ServerAddress) (name, addr string) {
	i := strings.LastIndexByte(string(to), '@')
	return string(to[:max(i, 0)]), string(to[i+1:])
}

// Answers to a greeting.
const (
	accepted     = 0
	otherNode    = 1
	otherCluster = 2
)

// An identity is what a node checks in a greeting: its name and its cluster.
type identity struct {
	name  string
	store *store

	claimed chan struct{} // closed at the first greeting for this node from another cluster
	claim   sync.Once

	mu       sync.Mutex
	cluster  uint64 // 0 if the node does not belong to a cluster yet
	newcomer bool   // see newcomer.go
}

// greet sends the greeting for the node with that name, and returns an error if it is not accepted.
func (i *identity) greet(conn net.Conn, name string) error {
	i.mu.Lock()
	cluster := i.cluster
	i.mu.Unlock()
	greeting := binary.BigEndian.AppendUint64([]byte{StreamMagic}, cluster)
	greeting = append(append(greeting, byte(len(name))), name...)
	if _, err := conn.Write(greeting); err != nil {
		return err
	}
	answer := make([]byte, 1)
	if _, err := io.ReadFull(conn, answer); err != nil {
		return err
	}
	switch answer[0] {
	case accepted:
		return nil
	case otherNode:
		return ErrOtherNode
	case otherCluster:
		return ErrOtherCluster
	}
	return fmt.Errorf("answer %d to a greeting", answer[0])
}

// answer reads the greeting on an accepted connection and answers it.
func (i *identity) answer(conn net.Conn) error {
	if err := conn.SetDeadline(time.Now().Add(greetingTimeout)); err != nil {
		return err
	}
	head := make([]byte, 1+8+1)
	if _, err := io.ReadFull(conn, head); err != nil {
		return err
	}
	name := make([]byte, head[9])
	if _, err := io.ReadFull(conn, name); err != nil {
		return err
	}
	answer, refusal := i.admit(binary.BigEndian.Uint64(head[1:]), string(name))
	_, err := conn.Write([]byte{answer})
	return errors.Join(refusal, err, conn.SetDeadline(time.Time{}))
}

// admit decides whether a greeting is for this node. A node without a cluster joins the cluster of
// the first correct greeting.
func (i *identity) admit(cluster uint64, name string) (byte, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if name != i.name {
		return otherNode, fmt.Errorf("a greeting for %s arrived at %s", name, i.name)
	}
	if i.cluster == 0 && cluster != 0 {
		if err := i.store.setCluster(cluster); err != nil {
			return otherCluster, err
		}
		i.cluster = cluster
	}
	if cluster != i.cluster && cluster != 0 {
		i.claim.Do(func() { close(i.claimed) })
	}
	if cluster != i.cluster || cluster == 0 {
		return otherCluster, errors.New("a greeting from another cluster")
	}
	return accepted, nil
}
