package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// put creates files below dir. A name with "large" gets more bytes than a configuration file.
func put(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		path := filepath.Join(dir, name)
		ok(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte("15"), 0o600)))
		if strings.Contains(name, "large") {
			ok(t, os.Truncate(path, MaxConfigFile+1))
		}
	}
}

// filesBelow returns the names of all regular files below dir.
func filesBelow(t *testing.T, dir string) (names []string) {
	t.Helper()
	ok(t, filepath.WalkDir(dir, func(_ string, e os.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			names = append(names, e.Name())
		}
		return err
	}))
	slices.Sort(names)
	return names
}

const segment = "000000010000000000000007"

var (
	ofServer   = []string{VersionFile, "global/pg_control", "base/1/1259", "pg_xact/0000", "pg_wal/" + segment, "postgresql.conf"}
	ofOperator = []string{"dumps/monday.sql", "large.dump", "pg_dumps/tuesday.sql"}
)

// replace gives d new files, as a clone does.
func replace(t *testing.T, d *Dir) {
	t.Helper()
	r := d.WholeReplacement(false)
	ok(t, d.PrepareCopy(r, nil))
	put(t, r.Swaps[0].New, VersionFile)
	ok(t, errors.Join(r.ListOld(), d.Replace(r), d.DropPartialCopy()))
}

func TestADirectoryWithTheNameOfTheCopyIsLeftAlone(t *testing.T) {
	d := newDir(t, "n1")
	put(t, d.Path(), ofServer...)
	put(t, d.Path()+cloneSuffix, "backup.tar")
	ok(t, d.DropPartialCopy())
	replace(t, d)
	if got, want := filesBelow(t, filepath.Dir(d.Path())), []string{VersionFile, "backup.tar"}; !slices.Equal(got, want) {
		t.Errorf("files = %q, want %q", got, want)
	}
}

func TestOldDataIsDeletedWithoutForeignFiles(t *testing.T) {
	for name, drop := range map[string]func(*testing.T, *Dir){
		"a clone":    replace,
		"an upgrade": func(t *testing.T, d *Dir) { ok(t, errors.Join(d.MakeFormer(), d.DropPartialCopy(), d.DropFormer())) },
	} {
		t.Run(name, func(t *testing.T) {
			d := newDir(t, "n1")
			put(t, d.Path(), slices.Concat(ofServer, ofOperator)...)
			drop(t, d)
			ok(t, errors.Join(os.RemoveAll(d.Path()), os.RemoveAll(d.State())))
			if got, want := filesBelow(t, filepath.Dir(d.Path())), []string{"large.dump", "monday.sql", "tuesday.sql"}; !slices.Equal(got, want) {
				t.Errorf("files = %q, want %q", got, want)
			}
		})
	}
}

func TestFormerWALStaysUntilItIsArchived(t *testing.T) {
	for status, stays := range map[string]bool{".ready": true, ".done": false} {
		for _, linked := range []bool{false, true} {
			d := newDir(t, "n1")
			if linked {
				ok(t, errors.Join(os.Mkdir(d.Path(), 0o700), os.Mkdir(d.Path()+"-wal", 0o700), os.Symlink(d.Path()+"-wal", filepath.Join(d.Path(), WALLink))))
			}
			put(t, d.Path(), slices.Concat(ofServer, []string{"pg_wal/archive_status/" + segment + status})...)
			ok(t, errors.Join(d.MakeFormer(), d.DropFormer()))
			if left := filesBelow(t, filepath.Dir(d.Path())); slices.Contains(left, segment) != stays || slices.Contains(left, "1259") {
				t.Errorf("with %s and linked=%t, these files are left: %q", status, linked, left)
			}
		}
	}
}

func TestForeignFilesAreFoundInAllDirectoriesOfTheServer(t *testing.T) {
	d, space, wal := newDir(t, "n1"), disk.Resolved(t.TempDir()), disk.Resolved(t.TempDir())
	makeData(t, d.Path(), space)
	ok(t, os.Symlink(wal, filepath.Join(d.Path(), WALLink)))
	saved := t.TempDir()
	put(t, d.Path(), slices.Concat(ofServer, []string{"tls/server.key"})...)
	put(t, saved, "tls/server.key", "dumps/sunday.sql")
	if got := d.Foreign(saved); len(got) > 0 {
		t.Errorf("Foreign = %q, want none", got)
	}
	put(t, d.Path(), ofOperator...)
	put(t, space, "notes.txt", "PG_17_202406281/1")
	put(t, wal, "saved/"+segment)
	want := []string{d.Path() + "/dumps", d.Path() + "/large.dump", d.Path() + "/pg_dumps", space + "/PG_17_202406281", space + "/notes.txt", wal + "/saved"}
	slices.Sort(want)
	if got := d.Foreign(saved); !slices.Equal(got, want) {
		t.Errorf("Foreign = %q, want %q", got, want)
	}
}

func TestFormerDataWithoutItsTablespaceCannotBeUsed(t *testing.T) {
	d, space := newDir(t, "n1"), t.TempDir()
	makeData(t, d.Path(), space)
	put(t, d.Path(), ofServer...)
	ok(t, errors.Join(d.MakeFormer(), d.CheckFormer(), os.RemoveAll(filepath.Join(space, "PG_15_202209061"))))
	if err := d.CheckFormer(); err == nil || !strings.Contains(err.Error(), "lacks the files of PostgreSQL 15") {
		t.Errorf("CheckFormer = %v, want it to name the tablespace", err)
	}
}

func TestACopyWithTheLinksOfItsSourceIsRecognised(t *testing.T) {
	source, wal := newDir(t, "n1").Path(), disk.Resolved(t.TempDir())
	beside, elsewhere := source+"-copy", filepath.Join(t.TempDir(), "r1")
	for _, dir := range []string{source, beside, elsewhere} {
		put(t, dir, VersionFile)
		ok(t, os.WriteFile(filepath.Join(dir, OptsFile), []byte(`postgres "-D" "`+source+`"`), 0o600))
	}
	ok(t, errors.Join(os.Remove(filepath.Join(beside, OptsFile)), os.Symlink(wal, filepath.Join(source, WALLink))))
	for _, dir := range []string{elsewhere, beside} {
		link := filepath.Join(dir, WALLink)
		ok(t, os.Symlink(t.TempDir(), link))
		if place, _ := SharedPlace(dir); place != "" {
			t.Errorf("%s has its own WAL, but shares %s", dir, place)
		}
		ok(t, SetLink(link, wal))
		if place, other := SharedPlace(dir); place != wal || disk.Resolved(other) != disk.Resolved(source) {
			t.Errorf("SharedPlace(%s) = %q, %q; want %q, %q", dir, place, other, wal, source)
		}
	}
}

func TestDiscardLeavesOldDataThatIsKeptInside(t *testing.T) {
	d := newDir(t, "n1")
	put(t, d.Path(), VersionFile, InsidePrefix+keptName+"1/rows")
	ok(t, d.Discard())
	if got := filesBelow(t, filepath.Dir(d.Path())); !slices.Equal(got, []string{"rows"}) {
		t.Errorf("files after Discard = %q, want only the kept one", got)
	}
}

func TestAnInterruptedRewindIsKnownAfterALossOfPower(t *testing.T) {
	d := newDir(t, "n1")
	put(t, d.Path(), VersionFile)
	ok(t, d.SetBroken(true))
	path := filepath.Join(d.State(), brokenFile)
	record, err := os.ReadFile(path)
	ok(t, err)
	for text, want := range map[string]bool{"": true, "9" + string(record): true, string(record) + "9": false} {
		if ok(t, os.WriteFile(path, []byte(text), 0o600)); d.IsBroken() != want {
			t.Errorf("IsBroken with the record %q instead of %q = %t", text, record, !want)
		}
	}
}
