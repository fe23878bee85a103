package pgcanned

import (
	"io"
	"net"
	"os"
	"sync"
	"time"
)

// conn is the client's end of a connection. It contains the server's session.
type conn struct {
	node *Node

	mu      sync.Mutex
	changed sync.Cond // signalled when a Read may be able to continue; its lock is mu
	session session   // guarded by mu
	rest    []byte    // guarded by mu; the beginning of an incomplete message
	at      int       // guarded by mu; number of bytes read from the session's answer
	ready   time.Time // guarded by mu; when the answer can be read; zero if queries take no time
	closed  bool      // guarded by mu

	readDeadline, writeDeadline time.Time // guarded by mu
}

var _ net.Conn = (*conn)(nil)

// newConn returns a connection that waits for the client's first message.
func newConn(n *Node) *conn {
	c := &conn{node: n, session: newSession(n)}
	c.changed.L = &c.mu
	return c
}

// Write lets the server answer the messages in b.
func (c *conn) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.closed:
		return 0, net.ErrClosed
	case passed(c.writeDeadline):
		return 0, os.ErrDeadlineExceeded
	case c.session.over:
		return 0, io.ErrClosedPipe
	}
	in := b
	if len(c.rest) > 0 {
		c.rest = append(c.rest, b...)
		in = c.rest
	}
	c.session.executed = false
	if left := c.session.take(in); len(left) > 0 || len(c.rest) > 0 {
		c.rest = append(c.rest[:0], left...)
	}
	if limit := c.node.capacity.Load(); limit != nil && c.session.executed {
		c.ready = limit.begin(time.Now())
	}
	c.changed.Broadcast()
	return len(b), nil
}

// Read returns the server's answer, and waits if there is none.
func (c *conn) Read(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		switch out := c.session.out; {
		case c.closed:
			return 0, net.ErrClosed
		case passed(c.readDeadline):
			return 0, os.ErrDeadlineExceeded
		case c.at < len(out) && (c.ready.IsZero() || passed(c.ready)):
			n := copy(b, out[c.at:])
			c.at += n
			if c.at == len(out) {
				c.session.out, c.at = out[:0], 0
			}
			return n, nil
		case c.at == len(out) && c.session.over:
			return 0, io.EOF
		}
		c.waitLocked()
	}
}

// waitLocked waits until something has changed, the answer is ready, or the deadline has passed.
func (c *conn) waitLocked() {
	until := c.readDeadline
	if c.at < len(c.session.out) && (until.IsZero() || c.ready.Before(until)) {
		until = c.ready
	}
	if !until.IsZero() {
		timer := time.AfterFunc(time.Until(until), func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.changed.Broadcast()
		})
		defer timer.Stop()
	}
	c.changed.Wait()
}

// passed reports whether the deadline has passed. The zero time means no deadline.
func passed(deadline time.Time) bool {
	return !deadline.IsZero() && !time.Now().Before(deadline)
}

// Quiet reports whether there is nothing to read, like a check of an idle connection's socket.
func (c *conn) Quiet() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.at == len(c.session.out) && !c.session.over && !c.closed
}

// Close closes the connection. Unread data is lost.
func (c *conn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	c.changed.Broadcast()
	return nil
}

// SetDeadline sets the deadline of reads and writes.
func (c *conn) SetDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readDeadline, c.writeDeadline = t, t
	c.changed.Broadcast()
	return nil
}

// SetReadDeadline sets the deadline of reads, including one that is waiting.
func (c *conn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readDeadline = t
	c.changed.Broadcast()
	return nil
}

// SetWriteDeadline makes writes after t fail.
func (c *conn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writeDeadline = t
	return nil
}

// LocalAddr returns the client's address.
func (c *conn) LocalAddr() net.Addr { return addr("client:1") }

// RemoteAddr returns the node's address.
func (c *conn) RemoteAddr() net.Addr { return addr(net.JoinHostPort(c.node.name, "5432")) }

// addr is an address, such as n1:5432.
type addr string

// Network returns "tcp", so that drivers treat the node like any other.
func (addr) Network() string { return "tcp" }

// String returns the address itself.
func (a addr) String() string { return string(a) }
