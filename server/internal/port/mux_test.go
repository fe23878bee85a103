package port

import (
	"bufio"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/must"
)

// openPort starts a mux on a free port of the loopback interface. limit replaces the
// number of descriptors that the process may have.
func openPort(t *testing.T, limit ...int) (*Mux, string) {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must.OK(t, err)
	m := New(l, nil, slog.New(slog.DiscardHandler))
	for _, n := range limit {
		small := newConnTable(n)
		m.conns.mostNew, m.conns.mostClients = small.mostNew, small.mostClients
	}
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { m.Run(ctx) })
	t.Cleanup(func() {
		stop()
		running.Wait()
	})
	return m, l.Addr().String()
}

func TestTheFirstByteSelectsTheProtocol(t *testing.T) {
	m, addr := openPort(t)
	for name, tt := range map[string]struct {
		hello string
		wire  Protocol
	}{
		"a standby":   {"\x00\x00\x00\x08\x04\xd2\x16\x2f", ProtocolRelay},
		"a Raft peer": {"\x01greeting", ProtocolRaft},
		"curl":        {"GET / HTTP/1.1\r\n\r\n", ProtocolHTTP},
		"a companion": {"POST /peer/report HTTP/1.1\r\n\r\n", ProtocolHTTP},
	} {
		t.Run(name, func(t *testing.T) {
			conn := dialPort(t, addr, tt.hello)
			got, err := m.Listener(tt.wire).Accept()
			must.OK(t, err)
			defer got.Close()
			if _, ok := got.(*net.TCPConn); !ok {
				t.Errorf("Accept returns a %T, want the socket itself", got)
			}
			conn.(*net.TCPConn).CloseWrite()
			all, err := io.ReadAll(bufio.NewReader(got))
			if err != nil || string(all) != tt.hello {
				t.Errorf("the accepted connection reads %q, %v; want %q", all, err, tt.hello)
			}
		})
	}
}

func TestTLSWithoutACertificateIsRefused(t *testing.T) {
	_, addr := openPort(t)
	conn := dialPort(t, addr, "\x16\x03\x01")
	conn.SetReadDeadline(time.Now().Add(10 * time.Second))
	if _, err := conn.Read(make([]byte, 1)); err == nil || errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Read = %v, want the end of the connection", err)
	}
}

func TestASilentConnectionEndsWithTheMux(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must.OK(t, err)
	m := New(l, nil, slog.New(slog.DiscardHandler))
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error)
	go func() { ended <- m.Run(ctx) }()
	conn, err := net.Dial("tcp", l.Addr().String())
	must.OK(t, err)
	defer conn.Close()
	stop()
	select {
	case <-ended:
	case <-time.After(5 * time.Second):
		t.Fatal("run still waits for a connection that sends nothing")
	}
}
