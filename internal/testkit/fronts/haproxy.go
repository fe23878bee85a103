package fronts

import (
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/wait"
)

// A Listener is an address of HAProxy. It gives new connections to its servers in turn.
type Listener struct {
	Addr    string   // host:port on loopback, see [Addr]
	Servers []string // host:port of each server that it may ever use

	// Check is a path of Patroni's REST API, such as "/replica". If it is set, HAProxy asks APIs[i]
	// whether to use Servers[i], and ends the connections to a server that fails the check.
	Check string
	APIs  []string
}

// HAProxy is a running balancer.
type HAProxy struct {
	listeners []Listener
	socket    string // of the runtime API
}

const haproxyConfig = `global
  nbthread 1
  maxconn 400
  stats socket %s level admin
defaults
  mode tcp
  balance roundrobin
  retries 3
  option redispatch 1
  timeout connect 1m
  timeout check 1m
  timeout client 1h
  timeout server 1h
`

// StartHAProxy starts a balancer. At first each listener uses all its servers.
func StartHAProxy(t testing.TB, listeners ...Listener) *HAProxy {
	t.Helper()
	p := newProcess(t, "haproxy")
	h := &HAProxy{listeners: listeners, socket: filepath.Join(p.dir, "socket")}
	config := fmt.Appendf(nil, haproxyConfig, h.socket)
	for i, l := range listeners {
		config = fmt.Appendf(config, "listen l%d\n  bind %s\n", i, l.Addr)
		if l.Check != "" {
			config = fmt.Appendf(config, "  option httpchk GET %s\n", l.Check)
		}
		for j, server := range l.Servers {
			config = fmt.Appendf(config, "  server s%d %s", j, server)
			if l.Check != "" {
				_, port, err := net.SplitHostPort(l.APIs[j])
				pgtest.OK(t, err)
				config = fmt.Appendf(config, " check port %s inter 1s fall 2 rise 1 on-marked-down shutdown-sessions", port)
			}
			config = append(config, '\n')
		}
	}
	p.start(t, "-db", "-f", p.write(t, "config", string(config)))
	awaitListener(t, "unix", h.socket)
	h.command(t, "set timeout cli 1m") // HAProxy answers only after it has opened all listeners
	return h
}

// Route makes the listener at addr give new connections only to these servers. Connections to its
// other servers stay open, as with a service of Kubernetes.
func (h *HAProxy) Route(t testing.TB, addr string, servers ...string) {
	t.Helper()
	for _, name := range h.names(addr, servers, true) {
		h.command(t, "set server "+name+" state ready")
	}
	for _, name := range h.names(addr, servers, false) {
		h.command(t, "set server "+name+" state maint")
	}
}

// RouteAndCut is like Route, but ends the connections to the other servers, as HAProxy does with
// "on-marked-down shutdown-sessions".
func (h *HAProxy) RouteAndCut(t testing.TB, addr string, servers ...string) {
	t.Helper()
	h.Route(t, addr, servers...)
	for _, name := range h.names(addr, servers, false) {
		h.command(t, "shutdown sessions server "+name)
	}
}

// names returns HAProxy's names for the servers of a listener that are in the list, or that are not.
func (h *HAProxy) names(addr string, list []string, listed bool) (names []string) {
	i := slices.IndexFunc(h.listeners, func(l Listener) bool { return l.Addr == addr })
	for j, server := range h.listeners[i].Servers {
		if slices.Contains(list, server) == listed {
			names = append(names, fmt.Sprintf("l%d/s%d", i, j))
		}
	}
	return names
}

// AwaitChecks returns when each server has had its first health check. Until then HAProxy uses all
// servers, and it ends the connections to those that fail.
func (h *HAProxy) AwaitChecks(t testing.TB) {
	t.Helper()
	// The status of a server is "UP 1/2" before its first check, and "UP" or "DOWN" after it.
	for ctx := pgtest.Context(t); strings.Contains(h.ask(t, "show stat"), ",UP 1/"); {
		pgtest.OK(t, wait.For(ctx, 50*time.Millisecond))
	}
}

// command sends a command whose answer is empty after a success.
func (h *HAProxy) command(t testing.TB, command string) {
	t.Helper()
	if answer := h.ask(t, command); answer != "" {
		t.Fatal("haproxy: " + command + ": " + answer)
	}
}

// ask sends a command to the runtime API, and returns the answer.
func (h *HAProxy) ask(t testing.TB, command string) string {
	t.Helper()
	conn, err := new(net.Dialer).DialContext(t.Context(), "unix", h.socket)
	pgtest.OK(t, err)
	defer conn.Close() //nolint:errcheck // the answer was read
	_, err = fmt.Fprintln(conn, command)
	pgtest.OK(t, err)
	answer, err := io.ReadAll(conn)
	pgtest.OK(t, err)
	return strings.TrimSpace(string(answer))
}
