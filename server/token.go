package server

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"

	"github.com/heliosdb/helios/server/internal/peer"
	"github.com/heliosdb/helios/server/internal/port"
)

// tokenPermits reports whether a call of a companion has the token, or needs none.
func (s *Server) tokenPermits(r *http.Request) bool {
	given := r.Header.Get("Authorization")
	if s.peers.Token == nil || s.peers.Token.Matches(given, peer.Bearer) {
		return true
	}
	// Older releases make these two calls without the token. Neither changes anything.
	onlyAsks := r.URL.Path == peer.PathKnown || r.URL.Path == peer.PathPark
	return given == "" && onlyAsks && s.members.HasOlderMember(r.Context())
}

// tokenLine returns the line that precedes a stream for Raft. It has the same length for every token.
// An older release reads the line as a wrong HTTP request, and answers at once.
func tokenLine(token string) string {
	return fmt.Sprintf("%c%x\r\n", port.FirstToken, sha256.Sum256([]byte(token)))
}

// First bytes of the answers to a tokenLine.
const (
	tokenAccepted = 0
	tokenRefused  = 1
	tokenUnknown  = 'H' // HTTP/1.1 400 Bad Request
)

var errToken = errors.New("the token is missing or wrong; use the same token_file for all companions")

// dialRaft opens a connection for Raft without TLS, and shows the token if there is one.
func dialRaft(ctx context.Context, dial peer.DialFunc, addr string, token *peer.Token) (net.Conn, error) {
	conn, err := dial(ctx, "tcp", addr)
	if err != nil || token == nil {
		return conn, err
	}
	deadline, _ := ctx.Deadline()
	var reply [1]byte
	if err = conn.SetDeadline(deadline); err == nil {
		_, err = io.WriteString(conn, tokenLine(token.Get()))
	}
	if err == nil {
		_, err = io.ReadFull(conn, reply[:])
	}
	if err == nil && reply[0] == tokenAccepted {
		return conn, nil // the stream layer sets the next deadline
	}
	conn.Close() //nolint:errcheck // it cannot be used
	switch {
	case err != nil:
		return nil, err
	case reply[0] == tokenUnknown:
		return dial(ctx, "tcp", addr)
	}
	token.Reload()
	return nil, fmt.Errorf("companion %s: %w", addr, errToken)
}

// admitRaft is the other end of [dialRaft].
func (s *Server) admitRaft(ctx context.Context, first byte, conn net.Conn) error {
	token := s.cfg.peerToken
	if first == port.FirstRaft {
		if token == nil || s.members.HasOlderMember(ctx) {
			return nil
		}
		s.members.NoteRefusedCall()
		return errToken
	}
	line := make([]byte, len(tokenLine("")))
	if _, err := io.ReadFull(conn, line); err != nil {
		return err
	}
	if token != nil && !token.Matches(string(line), tokenLine) {
		s.members.NoteRefusedCall()
		_, err := conn.Write([]byte{tokenRefused})
		return errors.Join(errToken, err)
	}
	_, err := conn.Write([]byte{tokenAccepted})
	return err
}

// queryToken returns the token for this companion's queries to the API of another one; "" if they
// need none.
func (s *Server) queryToken() string {
	if s.cfg.TLS != nil {
		return ""
	}
	return s.cfg.ReadToken
}
