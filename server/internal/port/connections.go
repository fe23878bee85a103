package port

import (
	"errors"
	"net"
	"sync"
	"syscall"
	"time"
)

// manyConnections is used as the number of descriptors if the real number is unknown or higher.
const manyConnections = 1 << 16

// A Class is what the client of a connection has proved, by a request or a login. The class of
// a connection only rises.
type Class uint8

// The classes.
const (
	classNew       Class = iota // has proved nothing
	ClassClient                 // has sent a complete request
	ClassCompanion              // a member of the cluster, or a subscriber that has logged in
)

// A connTable limits the open connections of a port, so that clients without credentials
// cannot use up the descriptors that companions, PostgreSQL and files need.
//
// A new connection is always accepted, because it may be that of a companion. If too many
// connections are in classNew, the table closes one of them. It chooses the address with the most
// connections in classNew, and closes the oldest of these. Connections of companions are not limited.
type connTable struct {
	// Largest numbers of connections in classNew and in ClassClient. One address may have half of
	// mostClients.
	mostNew, mostClients int

	mu    sync.Mutex
	conns map[net.Conn]*openConn  // guarded by mu; by socket
	count [ClassCompanion + 1]int // guarded by mu; number of connections in each class
	sweep int                     // guarded by mu; when conns has more entries than this, add() removes the closed ones
}

// An openConn is a connection of a connTable. Its fields are guarded by connTable.mu.
type openConn struct {
	socket net.Conn
	host   string
	since  time.Time
	class  Class
	idle   bool // true while the client has no request in progress
}

// newConnTable returns a table for a process that may open the given number of descriptors. 0 means
// that the number is unknown.
func newConnTable(descriptors int) *connTable {
	if descriptors <= 0 || descriptors > manyConnections {
		descriptors = manyConnections
	}
	return &connTable{mostNew: max(descriptors/8, 1), mostClients: max(descriptors*3/8, 1), conns: map[net.Conn]*openConn{}}
}

// add adds a connection that was just accepted.
func (t *connTable) add(socket net.Conn) {
	host, _, err := net.SplitHostPort(socket.RemoteAddr().String())
	if err != nil {
		host = socket.RemoteAddr().String()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.conns[socket] = &openConn{socket: socket, host: host, since: time.Now()}
	t.count[classNew]++
	if len(t.conns) > t.sweep {
		for class := range t.count {
			t.openLocked(Class(class)) //nolint:gosec // less than 3
		}
		t.sweep = 2*len(t.conns) + 64
	}
	if t.count[classNew] > t.mostNew {
		if fresh := t.openLocked(classNew); len(fresh) > t.mostNew {
			t.closeLocked(oldestOfMost(fresh))
		}
	}
}

// openLocked returns the open connections of a class. It also removes the closed ones from the
// table, because not every protocol reports that it has closed a socket.
func (t *connTable) openLocked(class Class) []*openConn {
	var open []*openConn
	for _, c := range t.conns {
		switch {
		case c.class != class:
		case isClosed(c.socket):
			t.forgetLocked(c.socket)
		default:
			open = append(open, c)
		}
	}
	return open
}

func (t *connTable) forgetLocked(socket net.Conn) {
	if c := t.conns[socket]; c != nil {
		delete(t.conns, socket)
		t.count[c.class]--
	}
}

// isClosed reports whether this process has closed a socket.
func isClosed(conn net.Conn) bool {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err == nil {
		err = raw.Control(func(uintptr) {})
	}
	return errors.Is(err, net.ErrClosed)
}

// oldestOfMost returns the oldest connection of the address that has the most connections.
func oldestOfMost(all []*openConn) *openConn {
	count := map[string]int{}
	for _, c := range all {
		count[c.host]++
	}
	var oldest *openConn
	for _, c := range all {
		if oldest == nil || count[c.host] > count[oldest.host] || (count[c.host] == count[oldest.host] && c.since.Before(oldest.since)) {
			oldest = c
		}
	}
	return oldest
}

func (t *connTable) closeLocked(c *openConn) {
	t.forgetLocked(c.socket)
	c.socket.Close() //nolint:errcheck // it is not used any more
}

// remove forgets a connection that is closed.
func (t *connTable) remove(socket net.Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.forgetLocked(socket)
}

// setIdle records whether a client waits between two requests.
func (t *connTable) setIdle(socket net.Conn, idle bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.conns[socket]; c != nil {
		c.idle = idle
	}
}

// raise raises a connection to the given class. If there are too many clients, it closes the
// connection of an idle client, or returns false if no client is idle.
func (t *connTable) raise(socket net.Conn, class Class) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.conns[socket]
	if c == nil || c.class >= class {
		return true
	}
	if class == ClassClient && !t.makeRoomLocked(c.host) {
		return false
	}
	t.count[c.class]--
	t.count[class]++
	c.class = class
	return true
}

// makeRoomLocked reports whether host may have another client. It may close the connection of an
// idle client for that.
func (t *connTable) makeRoomLocked(host string) bool {
	if t.count[ClassClient] < t.mostClients/2 {
		return true
	}
	clients := t.openLocked(ClassClient)
	var same, idle, idleSame []*openConn
	for _, c := range clients {
		if c.idle {
			idle = append(idle, c)
		}
		if c.host == host {
			same = append(same, c)
			if c.idle {
				idleSame = append(idleSame, c)
			}
		}
	}
	switch {
	case len(same) >= max(t.mostClients/2, 1):
		idle = idleSame
	case len(clients) < t.mostClients:
		return true
	}
	if len(idle) == 0 {
		return false
	}
	t.closeLocked(oldestOfMost(idle))
	return true
}

// socketOf returns the socket below a connection that the mux has returned.
func socketOf(conn net.Conn) net.Conn {
	if c, ok := conn.(*peekedConn); ok {
		return c.socket
	}
	return conn
}
