package peer

import (
	"path/filepath"
	"syscall"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
)

// The companion that is called names the file, and may be a false one.
func TestOnlyFilesOfKeysAreRead(t *testing.T) {
	key := NewKey(t.TempDir())
	file, err := key.File()
	must.OK(t, err)
	if got := readKey(file); got != key.value || !IsKeyIn(file, got) || IsKeyIn(file, keyPrefix) {
		t.Errorf("readKey = %q, want %q as the only key that fits", got, key.value)
	}
	pipe := filepath.Join(t.TempDir(), "peer.key")
	must.OK(t, syscall.Mkfifo(pipe, 0o600))
	for _, other := range []string{must.TempFile(t, "pgpass", "*:*:*:postgres:s3cret"), pipe, ""} {
		if got := readKey(other); got != "" || IsKeyIn(other, "") {
			t.Errorf("readKey(%q) = %q, want no key", other, got)
		}
	}
}
