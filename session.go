package helios

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/heliosdb/helios/internal/driver/session"
	"github.com/heliosdb/helios/wal"
)

// A Session is a sequence of statements with a consistency guarantee: its reads see everything
// that the session has written before, and everything that its earlier reads have seen. This holds
// on every node and after a failover. If a failover has lost something that the session has seen,
// the next statement returns [ErrWriteLost].
//
// Put a session into a context with [WithSession] or [WithSessionID]. Statements without one
// belong to the session of the whole *sql.DB, which covers writes but not reads.
//
// The session records what a read has seen, if the read has the consistency level session or strong
// and does not name a node. It does so when the read has ended without an error: QueryRow ends with
// Scan, Query when the rows are closed. After a read on the primary, the session reads there until
// a replica has caught up.
//
// The zero Session is ready for use. A Session is safe for concurrent use and must not be copied.
type Session session.State

// NewSession returns a new session, which has seen nothing.
func NewSession() *Session { return &Session{} }

// Token returns the position that the session's reads must see, for example to pass it to another
// process. If the position of the last write is not known yet, the token covers only the earlier
// writes.
//
// A token has only one position, on the newest timeline. So a session that is created from a token
// cannot report what was lost on an older timeline. Only the original session reports the loss,
// usually before it writes on the new timeline.
func (s *Session) Token() Token { return Token((*session.State)(s).Token()) }

// Advance makes later reads of the session see everything up to t. It never moves the session
// back: the newest timeline counts, and on it the greatest position.
func (s *Session) Advance(t Token) { (*session.State)(s).Advance(session.Token(t)) }

// Token is the WAL position up to which a session has written or read. A read that is given
// the token sees everything up to that position. The zero Token requires nothing.
//
// A token can be passed to another process in a header, a cookie or a message:
// [Token.String] writes it and [ParseToken] reads it.
type Token struct {
	SystemID uint64       // PostgreSQL's system identifier of the cluster
	Timeline wal.Timeline // timeline of LSN
	LSN      wal.LSN      // at or after the end of the newest commit record that the session wrote or read
}

// IsZero reports whether the token requires nothing.
func (t Token) IsZero() bool { return t == Token{} }

// String returns the token as SYSTEM.TIMELINE.LSN, such as
// 7412983712346789012.2.16-B374D848. The text needs no quoting in a header, a cookie or a
// URL. The zero Token is the empty string.
func (t Token) String() string {
	if t.IsZero() {
		return ""
	}
	return fmt.Sprintf("%d.%d.%s", t.SystemID, t.Timeline, strings.Replace(t.LSN.String(), "/", "-", 1))
}

// ParseToken reads a token that String has written. The empty string is the zero Token.
func ParseToken(s string) (Token, error) {
	if s == "" {
		return Token{}, nil
	}
	parts := strings.Split(s, ".")
	if len(parts) != 3 {
		return Token{}, fmt.Errorf("helios: %q is not a session token: want SYSTEM.TIMELINE.LSN", s)
	}
	system, err := strconv.ParseUint(parts[0], 10, 64)
	if err != nil {
		return Token{}, fmt.Errorf("helios: %q is not a session token: %q is not a system identifier", s, parts[0])
	}
	timeline, err := strconv.ParseUint(parts[1], 10, 32)
	if err != nil || timeline == 0 {
		return Token{}, fmt.Errorf("helios: %q is not a session token: %q is not a timeline", s, parts[1])
	}
	lsn, err := wal.ParseLSN(strings.Replace(parts[2], "-", "/", 1))
	if err != nil {
		return Token{}, fmt.Errorf("helios: %q is not a session token: %w", s, err)
	}
	return Token{SystemID: system, Timeline: wal.Timeline(timeline), LSN: lsn}, nil
}

// MarshalText implements encoding.TextMarshaler with the form of String.
func (t Token) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler with ParseToken.
func (t *Token) UnmarshalText(text []byte) error {
	v, err := ParseToken(string(text))
	if err != nil {
		return err
	}
	*t = v
	return nil
}
