package server

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/heliosdb/helios/server/config"
)

// A peerToken is the token that companions without TLS show each other. Its file is read again
// after each refusal, so that a new token does not split the cluster while the companions are
// restarted one after the other. It is safe for concurrent use.
type peerToken struct {
	file string // "" if the token never changes

	mu    sync.Mutex
	value string
}

func (t *peerToken) get() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.value
}

// reload reads the file again. It keeps the token if the file has no valid one.
func (t *peerToken) reload() {
	if value, err := config.ReadToken(t.file); err == nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.value = value
	}
}

// matches reports whether given is the token in the given form.
func (t *peerToken) matches(given string, form func(token string) string) bool {
	same := func() bool { return subtle.ConstantTimeCompare([]byte(given), []byte(form(t.get()))) == 1 }
	if same() {
		return true
	}
	t.reload()
	return same()
}

// tokenPermits reports whether a call of a companion has the token, or needs none.
func (s *Server) tokenPermits(r *http.Request) bool {
	given := r.Header.Get("Authorization")
	if s.peers.token == nil || s.peers.token.matches(given, bearer) {
		return true
	}
	// Older releases make these two calls without the token. Neither changes anything.
	return given == "" && (r.URL.Path == pathKnown || r.URL.Path == pathPark) && s.hasOlderMember(r.Context())
}

// raftProof returns the line that precedes a stream for Raft. It has the same length for every token.
// An older release reads the line as a wrong HTTP request, and answers at once.
func raftProof(token string) string {
	return fmt.Sprintf("%c%x\r\n", firstToken, sha256.Sum256([]byte(token)))
}

// First bytes of the answers to a raftProof.
const (
	proofAccepted = 0
	proofRefused  = 1
	proofUnknown  = 'H' // HTTP/1.1 400 Bad Request
)

var errToken = errors.New("the token is missing or wrong; use the same token_file for all companions")

// dialRaft opens a connection for Raft without TLS, and shows the token if there is one.
func dialRaft(ctx context.Context, dial dialFunc, addr string, token *peerToken) (net.Conn, error) {
	conn, err := dial(ctx, "tcp", addr)
	if err != nil || token == nil {
		return conn, err
	}
	deadline, _ := ctx.Deadline()
	var reply [1]byte
	if err = conn.SetDeadline(deadline); err == nil {
		_, err = io.WriteString(conn, raftProof(token.get()))
	}
	if err == nil {
		_, err = io.ReadFull(conn, reply[:])
	}
	if err == nil && reply[0] == proofAccepted {
		return conn, nil // the stream layer sets the next deadline
	}
	conn.Close() //nolint:errcheck // it cannot be used
	switch {
	case err != nil:
		return nil, err
	case reply[0] == proofUnknown:
		return dial(ctx, "tcp", addr)
	}
	token.reload()
	return nil, fmt.Errorf("companion %s: %w", addr, errToken)
}

// admitRaft is the other end of [dialRaft].
func (s *Server) admitRaft(ctx context.Context, first byte, conn net.Conn) error {
	token := s.cfg.peerToken
	if first == firstRaft {
		if token == nil || s.hasOlderMember(ctx) {
			return nil
		}
		s.founding.refused.Store(true)
		return errToken
	}
	proof := make([]byte, len(raftProof("")))
	if _, err := io.ReadFull(conn, proof); err != nil {
		return err
	}
	if token != nil && !token.matches(string(proof), raftProof) {
		s.founding.refused.Store(true)
		_, err := conn.Write([]byte{proofRefused})
		return errors.Join(errToken, err)
	}
	_, err := conn.Write([]byte{proofAccepted})
	return err
}

// An olderCheck remembers the last result of [Server.hasOlderMember], so that clients without the
// token cannot make the companion call the others all the time.
type olderCheck struct {
	mu    sync.Mutex
	found bool
	until time.Time
}

// hasOlderMember reports whether a companion of the cluster runs a release that does not show the
// token in every call. This is the case during an upgrade.
func (s *Server) hasOlderMember(ctx context.Context) bool {
	s.older.mu.Lock()
	known, found := time.Now().Before(s.older.until), s.older.found
	s.older.mu.Unlock()
	if known {
		return found
	}
	found = slices.ContainsFunc(s.askAll(ctx, hello{}, answer.isOlder), answer.isOlder)
	if ctx.Err() == nil {
		s.older.mu.Lock()
		defer s.older.mu.Unlock()
		s.older.found, s.older.until = found, time.Now().Add(100*time.Millisecond)
	}
	return found
}

// queryToken returns the token for this companion's queries to the API of another one; "" if they
// need none.
func (s *Server) queryToken() string {
	if s.cfg.TLS != nil {
		return ""
	}
	return s.cfg.ReadToken
}
