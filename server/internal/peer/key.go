package peer

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"github.com/heliosdb/helios/failover"
)

// A Key is a secret in a companion's state directory. Without certificates, a caller shows it to prove that
// it runs as the same user of this machine, or as root. The token cannot prove that, because clients that
// give orders have it too. A Key is safe for concurrent use.
type Key struct {
	path, value string

	mu sync.Mutex // held while the file is written
}

// keyPrefix begins each key. The other companion names the file, and must not get the content of another one.
const keyPrefix = "helios-key-"

// NewKey returns a new key for a state directory; "" if there is none. It writes nothing yet.
func NewKey(stateDir string) *Key {
	k := &Key{value: keyPrefix + rand.Text()}
	if stateDir != "" {
		k.path = filepath.Join(stateDir, "peer.key")
	}
	return k
}

// File writes the key if that is necessary, and returns the absolute path of its file.
func (k *Key) File() (string, error) {
	if k.path == "" {
		return "", errors.New("this companion has no state directory")
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if readKey(k.path) != k.value {
		if err := os.WriteFile(k.path, []byte(k.value), 0o600); err != nil {
			return "", err
		}
	}
	return filepath.Abs(k.path)
}

// IsKeyIn reports whether given is the key in a file.
func IsKeyIn(file, given string) bool {
	return given != "" && subtle.ConstantTimeCompare([]byte(given), []byte(readKey(file))) == 1
}

// readKey returns the key in a file; "" if the file cannot be read or has no key.
func readKey(file string) string {
	f, err := os.OpenFile(file, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a named pipe would block
	if err != nil {
		return ""
	}
	defer f.Close() //nolint:errcheck // only read
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	text, err := io.ReadAll(io.LimitReader(f, 64))
	if err != nil || !strings.HasPrefix(string(text), keyPrefix) {
		return ""
	}
	return string(text)
}

// needsKey reports whether a call can lead to hidden values.
func needsKey(path string) bool {
	return path == PathJoin || path == PathInspectConfig || path == PathWrittenConfig
}

// keyOf returns the key that the companion of m expects; "" if this process cannot read it. An earlier
// release has none.
func (c *Client) keyOf(ctx context.Context, m failover.Member) string {
	var file string
	if err := c.CallMember(ctx, m, PathKey, struct{}{}, &file); err != nil {
		return ""
	}
	return readKey(file)
}
