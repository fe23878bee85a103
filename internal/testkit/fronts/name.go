package fronts

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"testing"
)

// host is the only name that [Name.Lookup] knows. No real DNS server has the domain "test".
const host = "db.test"

// A Name is a host name with an A record for each server, like a headless service of Kubernetes. It
// is safe for concurrent use.
//
// The records share one port, and the servers do not. So each record is an address 127.0.0.x at
// which HAProxy forwards to one server.
type Name struct {
	Addr string // host:port for clients

	records map[string]string // the IP address of each server

	mu        sync.Mutex
	published []string // guarded by mu; IP addresses
}

// StartName returns a name with a record for each server, which is a host:port.
func StartName(t testing.TB, servers ...string) *Name {
	t.Helper()
	port := Port(t)
	n := &Name{Addr: net.JoinHostPort(host, port), records: map[string]string{}}
	listeners := make([]Listener, len(servers))
	for i, server := range servers {
		n.records[server] = fmt.Sprintf("127.0.0.%d", 11+i)
		listeners[i] = Listener{Addr: net.JoinHostPort(n.records[server], port), Servers: []string{server}}
	}
	StartHAProxy(t, listeners...)
	n.Publish(servers...)
	return n
}

// Publish replaces the records by those of these servers. The other servers stay reachable.
func (n *Name) Publish(servers ...string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.published = nil
	for _, server := range servers {
		n.published = append(n.published, n.records[server])
	}
}

// Lookup resolves the name, and returns an IP address unchanged. Like a DNS server, it rotates the
// records with each answer.
func (n *Name) Lookup(_ context.Context, name string) ([]string, error) {
	if net.ParseIP(name) != nil {
		return []string{name}, nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if name != host || len(n.published) == 0 {
		return nil, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
	}
	n.published = slices.Concat(n.published[1:], n.published[:1])
	return slices.Clone(n.published), nil
}
