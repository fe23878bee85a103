package tracker

import (
	"net"
	"sync"
)

// hijacked has the connections that streams have taken from their HTTP server, which neither closes them nor waits for
// them. It is safe for concurrent use.
type hijacked struct {
	mu      sync.Mutex
	conns   map[net.Conn]bool // guarded by mu; nil after close
	serving sync.WaitGroup
}

// serve calls f unless h is closed, and closes conn.
func (h *hijacked) serve(conn net.Conn, f func()) {
	defer conn.Close() //nolint:errcheck // the stream has ended
	h.mu.Lock()
	if h.conns == nil {
		h.mu.Unlock()
		return
	}
	h.conns[conn] = true
	h.serving.Add(1)
	h.mu.Unlock()
	defer h.serving.Done()
	f()
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.conns, conn)
}

// close closes all connections, and waits for their streams.
func (h *hijacked) close() {
	h.mu.Lock()
	conns := h.conns
	h.conns = nil
	h.mu.Unlock()
	for conn := range conns {
		conn.Close() //nolint:errcheck // this ends its stream
	}
	h.serving.Wait()
}
