package peer

import (
	"crypto/subtle"
	"sync"

	"github.com/heliosdb/helios/server/config"
)

// A Token is the token that companions without TLS show each other. Its file is read again
// after each refusal, so that a new token does not split the cluster while the companions are
// restarted one after the other. It is safe for concurrent use.
type Token struct {
	file string // "" if the token never changes

	mu    sync.Mutex
	value string
}

// NewToken returns a token that follows file; "" if it never changes.
func NewToken(file, value string) *Token { return &Token{file: file, value: value} }

// Get returns the current token.
func (t *Token) Get() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.value
}

// Reload reads the file again. It keeps the token if the file has no valid one.
func (t *Token) Reload() {
	if value, err := config.ReadToken(t.file); err == nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.value = value
	}
}

// Matches reports whether given is the token in the given form.
func (t *Token) Matches(given string, form func(token string) string) bool {
	same := func() bool { return subtle.ConstantTimeCompare([]byte(given), []byte(form(t.Get()))) == 1 }
	if same() {
		return true
	}
	t.Reload()
	return same()
}

// Bearer returns the value of the header Authorization for a token.
func Bearer(token string) string { return "Bearer " + token }
