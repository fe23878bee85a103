package systemd

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/must"
)

// manager listens like a service manager until the test ends.
func manager(t *testing.T) *net.UnixConn {
	t.Helper()
	name := filepath.Join(t.TempDir(), "notify")
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: name, Net: "unixgram"})
	must.OK(t, err)
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(10 * time.Second))
	t.Setenv("NOTIFY_SOCKET", name)
	return conn
}

func TestReadyIsReportedOnceThePortIsOpen(t *testing.T) {
	conn := manager(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must.OK(t, err)
	defer l.Close()
	must.OK(t, ReadyOnceOpen(t.Context(), l.Addr().String()))
	told := make([]byte, 100)
	if n, err := conn.Read(told); err != nil || string(told[:n]) != "READY=1" {
		t.Errorf("the manager got %q, %v, want READY=1", told[:n], err)
	}
}

func TestClosedPortIsNotReady(t *testing.T) {
	manager(t)
	ctx, cancel := context.WithTimeout(t.Context(), 120*time.Millisecond)
	defer cancel()
	if err := readyOnce(ctx, func() bool { return false }); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("readyOnce with a closed port: %v, want %v", err, context.DeadlineExceeded)
	}
}

func TestNothingIsReportedWithoutAServiceManager(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "")
	if err := errors.Join(Notify(t.Context(), "STOPPING=1"), ReadyOnceOpen(t.Context(), "")); err != nil {
		t.Error(err)
	}
}
