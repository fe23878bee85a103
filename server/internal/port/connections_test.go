package port

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/must"
)

// dialPort opens a connection to the test's own port.
func dialPort(t *testing.T, addr, hello string) net.Conn {
	t.Helper()
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr)
	must.OK(t, err)
	t.Cleanup(func() { conn.Close() })
	if _, err := io.WriteString(conn, hello); err != nil {
		t.Fatal(err)
	}
	return conn
}

// Clients open more connections than the process may have descriptors, and send nothing or only the
// beginning of a request. A companion still gets its connection, and keeps it.
func TestSilentClientsDoNotKeepCompanionsOut(t *testing.T) {
	for name, hello := range map[string]string{"nothing": "", "the first byte of Raft": "\x01", "half a login": "\x00\x00", "half a request": "GET"} {
		t.Run(name, func(t *testing.T) {
			m, addr := openPort(t, 256)
			for _, l := range m.listeners { // a client that sends ten bytes counts as a companion
				go func() {
					for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
						go func() {
							defer conn.Close()
							if _, err := io.ReadFull(conn, make([]byte, 10)); err == nil {
								l.Proved(conn)
								io.WriteString(conn, "welcome")
								io.Copy(io.Discard, conn)
							}
						}()
					}
				}()
			}
			companion := dialPort(t, addr, "\x01 greeting")
			companion.SetReadDeadline(time.Now().Add(30 * time.Second))
			if _, err := io.ReadFull(companion, make([]byte, 7)); err != nil {
				t.Fatalf("the first companion is not served: %v", err)
			}
			for range 300 {
				dialPort(t, addr, hello)
			}
			late := dialPort(t, addr, "\x01 greeting")
			late.SetReadDeadline(time.Now().Add(30 * time.Second))
			if _, err := io.ReadFull(late, make([]byte, 7)); err != nil {
				t.Errorf("a companion that comes later is not served: %v", err)
			}
			m.conns.mu.Lock()
			defer m.conns.mu.Unlock()
			if open := len(m.conns.conns); open > 256/8+2 {
				t.Errorf("%d connections are open, want at most %d", open, 256/8+2)
			}
			if m.conns.count[ClassCompanion] != 2 {
				t.Errorf("%d companions are connected, want 2", m.conns.count[ClassCompanion])
			}
		})
	}
}

func TestOneAddressHasHalfOfTheClients(t *testing.T) {
	table := newConnTable(64) // 64 descriptors permit 24 clients
	connect := func(host string) (net.Conn, bool) {
		near, _ := net.Pipe()
		conn := hostConn{near, host}
		table.add(conn)
		return conn, table.raise(conn, ClassClient)
	}
	var first net.Conn
	for n := range 12 {
		conn, ok := connect("192.0.2.1")
		if first == nil {
			first = conn
		}
		if !ok {
			t.Fatalf("client %d is refused", n+1)
		}
	}
	if _, ok := connect("192.0.2.1"); ok {
		t.Error("one address has more than half of the clients")
	}
	if _, ok := connect("192.0.2.2"); !ok {
		t.Error("another address is refused")
	}
	table.setIdle(first, true)
	if _, ok := connect("192.0.2.1"); !ok {
		t.Error("an idle connection is not replaced")
	}
}

// hostConn is a connection whose remote address is host.
type hostConn struct {
	net.Conn
	host string
}

func (c hostConn) RemoteAddr() net.Addr { return hostAddr(c.host + ":4711") }

type hostAddr string

func (hostAddr) Network() string  { return "tcp" }
func (a hostAddr) String() string { return string(a) }
