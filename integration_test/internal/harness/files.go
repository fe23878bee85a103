package harness

import (
	"os"
	"testing"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// TempDirOfServers returns a directory that servers may use until the end of the test.
func TempDirOfServers(t testing.TB) string {
	t.Helper()
	dir, err := pgctl.MakeTempDir("helios-")
	pgtest.OK(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// FileExists reports whether path exists. It does not follow a symbolic link.
func FileExists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
