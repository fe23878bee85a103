package server

import (
	"net"
	"net/netip"
	"sync"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/internal/peer"
)

// probeAddresses knows at which addresses closed ports prove that a companion has ended. The address in the
// log is not enough: its host name may still resolve to the machine of an earlier run, and a new run may
// report before the log has its new address. It covers one leadership, and is safe for concurrent use.
type probeAddresses struct {
	mu       sync.Mutex
	reported map[string]uint64       // Run of each node's last report
	reached  map[string]peer.Contact // the last permanent connection to each node
}

func (w *probeAddresses) reset() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.reported, w.reached = map[string]uint64{}, map[string]peer.Contact{}
}

func (w *probeAddresses) noteReport(r failover.Report) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.reported[r.Node] = r.Run
}

func (w *probeAddresses) noteContact(node string, c peer.Contact) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.reached[node] = c
}

// locate returns m with the addresses of the run that may hold a lease, or false if they are not known.
func (w *probeAddresses) locate(m failover.Member) (failover.Member, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	run, heard := w.reported[m.Name]
	at, reached := w.reached[m.Name]
	if at.Run == 0 {
		// An IP address in the log counts if the node has not reported, because it may have crashed together
		// with the last leader. It also counts for a companion that answers there and does not name its run.
		_, err := netip.ParseAddrPort(m.Companion)
		return m, err == nil && (reached || !heard)
	}
	name, _, _ := net.SplitHostPort(m.Companion) // the configuration of the member was checked
	ip, _, _ := net.SplitHostPort(at.Addr)
	if host, port, _ := net.SplitHostPort(m.Postgres); host == name {
		m.Postgres = net.JoinHostPort(ip, port)
	}
	m.Companion = at.Addr
	return m, !heard || run == at.Run
}
