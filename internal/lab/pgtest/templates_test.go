package pgtest

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/heliosdb/helios/internal/lab/ports"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestOnlyDataWithTheSharedPasswordBecomesATemplate(t *testing.T) {
	tier.CI(t)
	for password, want := range map[string]bool{"shared": true, "of one cluster": false} {
		binaries, work, templates := t.TempDir(), t.TempDir(), &Templates{dir: t.TempDir()}
		OK(t, os.WriteFile(filepath.Join(binaries, "initdb"), []byte("#!/bin/sh\nmkdir \"$2\"\n"), 0o755))
		OK(t, os.WriteFile(filepath.Join(work, "password"), []byte(password), 0o600))
		OK(t, templates.link(binaries, filepath.Join(work, "bin")))

		initdb := exec.CommandContext(t.Context(), filepath.Join(work, "bin", "initdb"), "--pgdata", "data", "--pwfile", "password")
		initdb.Dir, initdb.Stderr = work, t.Output()
		initdb.Env = append(os.Environ(), passwordVar+"=shared", ports.StartedVar+"="+filepath.Join(work, "started"))
		OK(t, initdb.Run())
		if kept, _ := filepath.Glob(filepath.Join(templates.dir, "initdb-*")); (len(kept) > 0) != want {
			t.Errorf("the password %q has left the templates %v, want one: %v", password, kept, want)
		}
	}
}
