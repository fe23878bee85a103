package port

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"time"
)

// tlsKey is the context key of the TLS state of a request's connection.
type tlsKey struct{}

// ConnContext is the hook of [http.Server]. It adds the socket and the TLS state to the context.
// net/http cannot find the TLS state, because the mux has already done the handshake.
func (m *Mux) ConnContext(ctx context.Context, conn net.Conn) context.Context {
	ctx = context.WithValue(ctx, requestConnKey{}, requestConn{m.conns, socketOf(conn)})
	if r, ok := conn.(*peekedConn); ok {
		if state, ok := r.TLS(); ok {
			return context.WithValue(ctx, tlsKey{}, &state)
		}
	}
	return ctx
}

// TLSOf returns the TLS state of the connection of a request, or nil.
func TLSOf(ctx context.Context) *tls.ConnectionState {
	state, _ := ctx.Value(tlsKey{}).(*tls.ConnectionState)
	return state
}

// CertificateOf returns the client's verified certificate, or nil.
func CertificateOf(state *tls.ConnectionState) *x509.Certificate {
	if state == nil || len(state.VerifiedChains) == 0 {
		return nil
	}
	return state.VerifiedChains[0][0]
}

// A requestConn is in the context of each request. It lets the handler raise the class of the request's
// connection.
type requestConn struct {
	table  *connTable
	socket net.Conn
}

type requestConnKey struct{}

// Raise raises the connection of a request to the given class. It returns false if there are too
// many connections of that class.
func Raise(ctx context.Context, class Class) bool {
	c, ok := ctx.Value(requestConnKey{}).(requestConn)
	return !ok || c.table.raise(c.socket, class)
}

// ConnState is the hook of [http.Server]. It records what net/http reports about a connection.
func (m *Mux) ConnState(conn net.Conn, state http.ConnState) {
	switch state {
	case http.StateIdle:
		m.conns.setIdle(socketOf(conn), true)
	case http.StateActive:
		m.conns.setIdle(socketOf(conn), false)
	case http.StateClosed:
		m.conns.remove(socketOf(conn))
	case http.StateNew, http.StateHijacked:
	}
}

// BodyTimeout is the time in which a client must send the body of its request.
const BodyTimeout = 10 * time.Second

// A timedBody is the body of a request that the client must send before a deadline. When the body
// has been read, the deadline is removed, because the handler may take longer.
type timedBody struct {
	io.ReadCloser
	control *http.ResponseController
}

// LimitBody sets the deadline for the body of a request.
func LimitBody(w http.ResponseWriter, r *http.Request) {
	if r.ContentLength == 0 {
		return
	}
	control := http.NewResponseController(w)
	if control.SetReadDeadline(time.Now().Add(BodyTimeout)) == nil {
		r.Body = &timedBody{r.Body, control}
	}
}

// Read implements [io.Reader].
func (b *timedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if errors.Is(err, io.EOF) {
		b.control.SetReadDeadline(time.Time{}) //nolint:errcheck // the connection is closed
	}
	return n, err
}
