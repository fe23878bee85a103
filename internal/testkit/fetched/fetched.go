package fetched

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Programs returns the place that a script such as scripts/get-fronts prints, if it has got its programs
// before.
func Programs(t testing.TB, script string, args ...string) string {
	t.Helper()
	var said strings.Builder
	cmd := exec.CommandContext(t.Context(), filepath.Join(root(t), "scripts", script), args...)
	cmd.Env = append(os.Environ(), "DOWNLOAD=no")
	cmd.Stderr = &said
	out, err := cmd.Output()
	if err == nil {
		return strings.TrimSpace(string(out))
	}
	stop := t.Skipf
	if os.Getenv("CI") == "true" {
		stop = t.Fatalf
	}
	stop("%s (%v)", strings.TrimSpace(said.String()), err)
	return ""
}

// root returns the top directory of the repository. Tests run in the directory of their package.
func root(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	for ; err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "scripts", "get-programs")); err == nil {
			return dir
		}
	}
	t.Fatal("the test does not run inside the repository:", err)
	return ""
}
