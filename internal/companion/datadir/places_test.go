package datadir

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// makeData creates a data directory whose tablespaces are in the given directories, with one file each.
func makeData(t *testing.T, dir string, places ...string) {
	t.Helper()
	ok(t, os.MkdirAll(filepath.Join(dir, "pg_tblspc"), 0o700))
	for n, place := range places {
		fillPlace(t, place)
		ok(t, os.Symlink(place, filepath.Join(dir, "pg_tblspc", string(rune('1'+n)))))
	}
}

func fillPlace(t *testing.T, place string) {
	t.Helper()
	ok(t, os.MkdirAll(filepath.Join(place, "PG_15_202209061", "5"), 0o700))
	ok(t, os.WriteFile(filepath.Join(place, "PG_15_202209061", "5", "1"), nil, 0o600))
}

// holding returns which of the directories contain something.
func holding(places ...string) []string {
	return slices.DeleteFunc(places, func(place string) bool {
		empty, _ := IsEmpty(place)
		return empty
	})
}

func TestRemovedDataLeaveNoTablespaces(t *testing.T) {
	d := newDir(t, "n1")
	top := t.TempDir()
	own, made, used := filepath.Join(top, "fast"), filepath.Join(top, "fast.n1-1798012684"), filepath.Join(top, "fast.n1-1798012999")
	old := d.Path() + ".diverged"
	makeData(t, d.Path(), used)
	makeData(t, old, own, made)

	ok(t, d.dropOldData(old))
	if left := holding(own, made, used); !slices.Equal(left, []string{own, used}) {
		t.Errorf("directories of tablespaces that are left: %v, want that of the operator and that of the server", left)
	}

	ok(t, d.notePlaces([]string{made, used}))
	fillPlace(t, made)
	ok(t, d.DropPartialCopy())
	if left := holding(made, used); !slices.Equal(left, []string{used}) || disk.Exists(old) {
		t.Errorf("after an unfinished copy, %v are left, want only the tablespace of the server", left)
	}
	fillPlace(t, made)
	ok(t, d.DropPartialCopy())
	if left := holding(made); len(left) == 0 {
		t.Error("the directory of a copy was removed twice")
	}
}

func TestOnlyDirectoriesOfThisServerCountAsItsOwn(t *testing.T) {
	d := newDir(t, "n1")
	for path, own := range map[string]bool{
		d.madePlace("/fast"):                true,
		d.madePlace("/fast.n2-1798012684"):  true,
		"/fast.n1-1798012684.n2-1798012999": false,
		"/fast":                             false,
		"/fast.n1-old":                      false,
	} {
		if got := d.isMadePlace(path); got != own {
			t.Errorf("isMadePlace(%q) = %t, want %t", path, got, own)
		}
	}
}
