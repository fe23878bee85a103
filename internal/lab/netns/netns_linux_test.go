package netns

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// network creates a network, or skips the test where that is impossible.
func network(t *testing.T, names ...string) *Network {
	t.Helper()
	if err := Available(); err != nil {
		t.Skip("no network namespaces:", err)
	}
	n, err := New(names...)
	must.OK(t, err)
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	return n
}

// listen accepts connections on a host and closes them.
func listen(t *testing.T, n *Network, host string) string {
	t.Helper()
	var l net.Listener
	var err error
	addr := n.Addr(host) + ":7000"
	if e := n.inside(host, func() { l, err = new(net.ListenConfig).Listen(t.Context(), "tcp", addr) }); errors.Join(e, err) != nil {
		t.Fatal(errors.Join(e, err))
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			conn.Close()
		}
	}()
	return addr
}

func reaches(t *testing.T, n *Network, from, addr string) bool {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	conn, err := n.Dial(from)(ctx, "tcp", addr)
	if err != nil {
		if !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("dial from %s to %s = %v, want no answer", from, addr, err)
		}
		return false
	}
	conn.Close()
	return true
}

func TestACutIsSilentAndHeals(t *testing.T) {
	tier.CI(t)
	n := network(t, "a", "b", "c")
	addr := listen(t, n, "a")
	if !reaches(t, n, "b", addr) || !reaches(t, n, "c", addr) {
		t.Fatal("hosts cannot connect to each other")
	}
	must.OK(t, n.Cut("a", "b"))
	if reaches(t, n, "b", addr) {
		t.Error("b can connect to a despite the cut")
	}
	if !reaches(t, n, "c", addr) {
		t.Error("c cannot connect to a, although only b was cut off")
	}
	must.OK(t, n.Heal())
	if !reaches(t, n, "b", addr) {
		t.Error("b cannot connect to a after Heal")
	}
}

func TestCutOneWayDropsPacketsInOneDirection(t *testing.T) {
	tier.CI(t)
	n := network(t, "a", "b")
	addr := listen(t, n, "a")
	must.OK(t, n.CutOneWay("b", "a"))
	if reaches(t, n, "b", addr) {
		t.Error("b can connect to a, although its packets are dropped")
	}
}

func TestProgramsRunOnHosts(t *testing.T) {
	tier.CI(t)
	n := network(t, "a")
	cmd := exec.CommandContext(t.Context(), "ip", "-br", "addr", "show", "eth0")
	n.Wrap("a", cmd)
	out, err := cmd.Output()
	if err != nil || !strings.Contains(string(out), n.Addr("a")) {
		t.Errorf("ip addr on a printed %q, error %v; want %s in it", out, err, n.Addr("a"))
	}
}
