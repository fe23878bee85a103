package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// The process ends after each number of moved files. A server exists only with all old or all new files,
// and the next process completes the replacement.
func TestAReplacementIsCompletedAfterACrashAtAnyPoint(t *testing.T) {
	names := []string{VersionFile, "postgresql.conf", "x"}
	for moved := range 2*len(names) + 1 {
		d := newDir(t, "n1")
		s := d.DataSwap(true)
		s.Out, s.In = names, []string{"postgresql.conf", "x", VersionFile}
		ok(t, errors.Join(d.user.Mkdir(s.Dir), d.user.Mkdir(s.New), d.user.Mkdir(s.Old)))
		for _, name := range names {
			ok(t, errors.Join(d.user.WriteFile(filepath.Join(s.Dir, name), "old"), d.user.WriteFile(filepath.Join(s.New, name), "new")))
		}
		ok(t, moveAll(s.Dir, s.Old, s.Out[:min(moved, len(names))]...))
		ok(t, moveAll(s.New, s.Dir, s.In[:max(0, moved-len(names))]...))
		ok(t, d.saveReplacement(&Replacement{Swaps: []Swap{s}, KeepOld: true, Emptied: moved > len(names)}))

		ok(t, settle(d))
		for dir, want := range map[string]string{s.Dir: "new", s.Old: "old"} {
			for _, name := range names {
				if got, err := os.ReadFile(filepath.Join(dir, name)); string(got) != want {
					t.Errorf("after %d moves: %s in %s = %q, %v; want %q", moved, name, dir, got, err, want)
				}
			}
		}
		if disk.Exists(s.New) {
			t.Errorf("after %d moves: %s is left", moved, s.New)
		}
	}
}

func TestAReplacementThatHasLostFilesMakesNoServer(t *testing.T) {
	d := newDir(t, "n1")
	s := d.DataSwap(false)
	s.In = []string{"base", VersionFile}
	ok(t, errors.Join(d.user.Mkdir(s.Dir), d.user.Mkdir(s.New), d.user.WriteFile(filepath.Join(s.New, VersionFile), "15")))
	ok(t, d.saveReplacement(&Replacement{Swaps: []Swap{s}, Emptied: true}))
	if err := settle(d); err == nil || disk.HasEntry(s.Dir, VersionFile) {
		t.Errorf("settle = %v, want an error and no PG_VERSION", err)
	}
}
