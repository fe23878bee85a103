package companion_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A companion that root starts changes to the user of PostgreSQL. It also changes the owner of
// files that an earlier companion has created as root.
func TestACompanionOfRootWorksAsTheUserOfPostgreSQL(t *testing.T) {
	tier.CI(t)
	if os.Geteuid() != 0 {
		t.Skip("only root can change to another user")
	}
	c := startCompanions(t, companions.Options{Nodes: 2})
	n := standbyOf(t, c)
	wantOneOwner(t, n)

	pgtest.OK(t, n.StopCompanion())
	pgtest.OK(t, filepath.WalkDir(n.State, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Lchown(path, 0, 0)
	}))
	victim := filepath.Join(t.TempDir(), "victim")
	pgtest.OK(t, os.WriteFile(victim, []byte("precious"), 0o600))
	pgtest.OK(t, os.Symlink(victim, filepath.Join(n.Dir, "pgctl.conf.new")))
	pgtest.OK(t, n.Start())
	awaitBulletin(t, c, "the companion is back", companions.Healthy(2))
	wantOneOwner(t, n)
	if text, err := os.ReadFile(victim); string(text) != "precious" {
		t.Errorf("a file outside the data directory contains %q, %v; want its old content", text, err)
	}
}

// wantOneOwner fails the test unless all files of a companion belong to the owner of the data
// directory.
func wantOneOwner(t testing.TB, n *companions.Node) {
	t.Helper()
	info, err := os.Stat(n.Dir)
	pgtest.OK(t, err)
	want := info.Sys().(*syscall.Stat_t).Uid
	pgtest.OK(t, filepath.WalkDir(n.State, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		if got := info.Sys().(*syscall.Stat_t).Uid; got != want {
			t.Errorf("%s belongs to user %d, want %d", path, got, want)
		}
		return nil
	}))
}
