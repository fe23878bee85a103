package port

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/wait"
)

// A Protocol is the protocol of a connection to a companion's port.
type Protocol int

// The protocols.
const (
	ProtocolHTTP  Protocol = iota // the API, and calls of other companions
	ProtocolRaft                  // Raft
	ProtocolRelay                 // PostgreSQL's streaming replication
	protocolCount                 // the number of protocols
)

// The first byte of a connection shows its protocol. PostgreSQL's first packet begins
// with the high byte of its length, which is 0. A TLS record begins with its type, and
// HTTP with a letter.
const (
	firstPostgres = 0x00
	FirstRaft     = 0x01
	FirstToken    = 0x02 // the token, and then Raft
	firstTLS      = 0x16
)

// HelloTimeout is the time in which a new connection must send its first byte and finish
// its TLS handshake.
const HelloTimeout = 10 * time.Second

// A Mux shares one port between several protocols. Each protocol has its own listener. The first
// byte of a connection can still be read from the connection that the listener returns.
type Mux struct {
	listener net.Listener
	tls      *tls.Config // nil: no connection uses TLS
	log      *slog.Logger

	// PermitRaft returns an error if a client with this certificate may not use Raft. It is called
	// only for connections with TLS. If it is nil, every client may use Raft.
	PermitRaft func(cert *x509.Certificate) error
	// AdmitRaft reads the token on a connection for Raft without TLS, and returns an error if the
	// client may not continue. first is the first byte, which has not been consumed. If AdmitRaft is
	// nil, no token is expected.
	AdmitRaft func(ctx context.Context, first byte, conn net.Conn) error
	conns     *connTable

	listeners    [protocolCount]*protocolListener
	pending      sync.WaitGroup // waits for all pendingConns
	mu           sync.Mutex
	pendingConns map[net.Conn]struct{} // guarded by mu: connections whose protocol is not known yet
}

// New returns a Mux for l, and starts nothing. Set its functions before [Mux.Run].
func New(l net.Listener, config *tls.Config, log *slog.Logger) *Mux {
	m := &Mux{listener: l, tls: config, log: log, conns: newConnTable(maxDescriptors()), pendingConns: make(map[net.Conn]struct{})}
	for i := range m.listeners {
		m.listeners[i] = &protocolListener{table: m.conns, addr: l.Addr(), conns: make(chan net.Conn), closed: make(chan struct{})}
	}
	return m
}

// Listener returns the listener of one protocol.
func (m *Mux) Listener(w Protocol) net.Listener { return m.listeners[w] }

// Run accepts connections until ctx ends, and then closes those that no listener has
// returned.
func (m *Mux) Run(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() { m.listener.Close() }) //nolint:errcheck // ends Accept
	defer stop()
	defer m.close()
	for {
		conn, err := m.listener.Accept()
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, net.ErrClosed):
			return err
		case err != nil: // for example too many open files: try again
			m.log.WarnContext(ctx, "a connection could not be accepted", "error", err)
			wait.For(ctx, 50*time.Millisecond)
			continue
		}
		m.conns.add(conn)
		m.dispatch(ctx, conn)
	}
}

// dispatch finds out the protocol of a connection and passes it to the listener.
func (m *Mux) dispatch(ctx context.Context, conn net.Conn) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.pendingConns[conn] = struct{}{}
	m.pending.Go(func() {
		w, speaking, err := m.recognize(ctx, conn)
		m.mu.Lock()
		delete(m.pendingConns, conn)
		m.mu.Unlock()
		if err != nil {
			m.log.DebugContext(ctx, "a connection was refused", "from", conn.RemoteAddr(), "error", err)
			conn.Close() //nolint:errcheck // it cannot be used
			m.conns.remove(conn)
			return
		}
		m.listeners[w].deliver(ctx, speaking)
	})
}

// recognize returns the protocol of conn, and the connection to use for it.
func (m *Mux) recognize(ctx context.Context, conn net.Conn) (Protocol, net.Conn, error) {
	if err := conn.SetDeadline(time.Now().Add(HelloTimeout)); err != nil {
		return 0, nil, err
	}
	socket := conn
	first, conn, err := peek(conn)
	if err != nil {
		return 0, nil, err
	}
	secure := false
	if first == firstTLS && m.tls != nil {
		secure = true
		inner := tls.Server(conn, m.tls)
		if err := inner.HandshakeContext(ctx); err != nil {
			return 0, nil, err
		}
		if first, conn, err = peek(inner); err != nil {
			return 0, nil, err
		}
		if err := m.checkRaft(first, inner); err != nil {
			return 0, nil, err
		}
	}
	wantsRaft := first == FirstRaft || first == FirstToken
	if wantsRaft && m.tls == nil && m.AdmitRaft != nil {
		if err := m.AdmitRaft(ctx, first, conn); err != nil {
			return 0, nil, err
		}
		first = FirstRaft
	}
	if p, ok := conn.(*peekedConn); ok {
		p.socket = socket
	}
	w := protocolOf(first)
	switch {
	case first == firstTLS:
		return 0, nil, errors.New("the client uses TLS, but this companion has no certificate")
	case m.tls != nil && !secure && w != ProtocolRelay: // a standby requests TLS within PostgreSQL's protocol
		return 0, nil, errors.New("the client does not use TLS")
	}
	return w, conn, conn.SetDeadline(time.Time{})
}

// checkRaft returns an error if a client begins to use Raft without permission. It must run before
// the Raft node reads the client's greeting, because a new companion joins the cluster of the first
// greeting that it reads.
func (m *Mux) checkRaft(first byte, conn *tls.Conn) error {
	if first != FirstRaft || m.PermitRaft == nil {
		return nil
	}
	state := conn.ConnectionState()
	return m.PermitRaft(CertificateOf(&state))
}

func protocolOf(first byte) Protocol {
	switch first {
	case firstPostgres:
		return ProtocolRelay
	case FirstRaft:
		return ProtocolRaft
	}
	return ProtocolHTTP
}

func (m *Mux) close() {
	m.mu.Lock()
	for conn := range m.pendingConns {
		conn.Close() //nolint:errcheck // ends its recognize
	}
	m.mu.Unlock()
	for _, w := range m.listeners {
		w.Close() //nolint:errcheck // never fails
	}
	m.pending.Wait()
}

// A protocolListener is the [net.Listener] of one protocol.
type protocolListener struct {
	table  *connTable
	addr   net.Addr
	conns  chan net.Conn
	once   sync.Once
	closed chan struct{}
}

// deliver waits until Accept takes conn.
func (w *protocolListener) deliver(ctx context.Context, conn net.Conn) {
	select {
	case w.conns <- conn:
	case <-w.closed:
		conn.Close() //nolint:errcheck // the listener is closed
	case <-ctx.Done():
		conn.Close() //nolint:errcheck // the port is closing
	}
}

// Accept implements [net.Listener].
func (w *protocolListener) Accept() (net.Conn, error) {
	select {
	case conn := <-w.conns:
		return conn, nil
	case <-w.closed:
		return nil, net.ErrClosed
	}
}

// Close implements [net.Listener]. The port stays open for the other protocols.
func (w *protocolListener) Close() error {
	w.once.Do(func() { close(w.closed) })
	return nil
}

// Proved records that the client of an accepted connection has logged in, or is a member of
// the cluster.
func (w *protocolListener) Proved(conn net.Conn) { w.table.raise(socketOf(conn), ClassCompanion) }

// Addr implements [net.Listener].
func (w *protocolListener) Addr() net.Addr { return w.addr }

// peek returns the first byte of conn, and a connection from which that byte can still be read. If
// the socket supports reading without consuming, the returned connection is conn itself, so that
// the caller can use all features of the socket.
func peek(conn net.Conn) (byte, net.Conn, error) {
	if first, ok, err := peekSocket(conn); ok || err != nil {
		return first, conn, err
	}
	var first [1]byte
	n, err := conn.Read(first[:])
	if n == 0 {
		return 0, nil, fmt.Errorf("the client sent nothing: %w", err)
	}
	return first[0], &peekedConn{Conn: conn, first: first[:]}, nil
}

// peekedConn is a connection whose first byte has been read, and is returned again by Read.
type peekedConn struct {
	net.Conn
	first  []byte
	socket net.Conn // the accepted connection, which is below Conn
}

// Read implements [net.Conn].
func (r *peekedConn) Read(p []byte) (int, error) {
	if len(r.first) > 0 && len(p) > 0 {
		n := copy(p, r.first)
		r.first = r.first[n:]
		return n, nil
	}
	return r.Conn.Read(p)
}

// TLS returns the state of the TLS connection below, if there is one.
func (r *peekedConn) TLS() (tls.ConnectionState, bool) {
	if c, ok := r.Conn.(*tls.Conn); ok {
		return c.ConnectionState(), true
	}
	return tls.ConnectionState{}, false
}
