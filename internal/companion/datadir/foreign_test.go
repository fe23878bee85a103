package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/restorecmd"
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

// ofOperatorInside are foreign files by their paths in the data directory, through its links.
var ofOperatorInside = []string{
	"notes.txt", "dumps/monday.sql", "large.dump", segment, "base/dump.sql", "base/1/1259.saved", "global/pg_control.saved", "log/dump.sql",
	"log/audit-2026.csv", "log/postgresql-Sun.log.gz",
	"pg_xact/0000.saved", "lost+found/#12", "pgsql_tmp.old.n1-1/large.dump", "pg_wal/notes.txt", "pg_wal/saved/" + segment, "pg_wal/" + segment + ".saved",
	"pg_wal/archive_status/notes.txt", "pg_tblspc/1/notes.txt", "pg_tblspc/1/" + segment, "pg_tblspc/1/PG_17_202406281/5/1",
	"pg_tblspc/1/PG_15_202209061.saved/5/2", "pg_tblspc/1/PG_15_202209061/dump.sql", "pg_tblspc/1/pgsql_tmp.1.old.n1-1/PG_15_202209061/dump.sql",
}

// newServer returns a data directory with a tablespace, all below one directory.
func newServer(t *testing.T, linkWAL bool) *Dir {
	t.Helper()
	d := newDir(t, "n1")
	makeData(t, d.Path(), d.Path()+"-space")
	if linkWAL {
		ok(t, errors.Join(os.Mkdir(d.Path()+"-wal", 0o700), os.Symlink(d.Path()+"-wal", filepath.Join(d.Path(), WALLink))))
	}
	put(t, d.Path(), ofServer...)
	put(t, d.Path(), "base/1/16384_fsm", "base/1/16384.1", "base/1/t3_16390", "base/pgsql_tmp/pgsql_tmp1.0", "log/postgresql-Mon.log",
		"pg_wal/00000002.history", "pg_wal/archive_status/"+segment+".done", "pg_stat/pg_stat_statements.stat", GateFile,
		restorecmd.ScriptFile, restorecmd.LateFile)
	return d
}

func TestForeignFilesAreFoundInAllDirectoriesOfTheServer(t *testing.T) {
	for _, linkWAL := range []bool{false, true} {
		d, saved := newServer(t, linkWAL), t.TempDir()
		put(t, d.Path(), "tls/server.key", restorecmd.CopyPattern)
		put(t, saved, "tls/server.key")
		if got := d.Foreign(saved); got != "" {
			t.Errorf("Foreign = %q, want none", got)
		}
		if ok(t, os.Symlink("/etc/ssl/server.crt", d.Path()+"/server.crt")); d.Foreign(saved) == "" {
			t.Error("Foreign does not find a link")
		}
		for _, name := range ofOperatorInside {
			d := newServer(t, linkWAL)
			if put(t, d.Path(), name); d.Foreign(saved) == "" {
				t.Errorf("with linkWAL=%t, Foreign does not find %s", linkWAL, name)
			}
		}
	}
}

func TestOnlyTheServersFilesAreDeleted(t *testing.T) {
	for how, drop := range map[string]func(*Dir){
		"a clone": func(d *Dir) {
			r := d.WholeReplacement(false)
			space := d.PlaceSwap(d.Path()+"-space", "pg_tblspc/1", false)
			space.Out = []string{"PG_15_202209061"}
			r.Swaps = append(r.Swaps, space)
			ok(t, errors.Join(d.PrepareCopy(r, nil), r.ListOld(), d.Replace(r), d.DropPartialCopy()))
		},
		"an upgrade": func(d *Dir) { ok(t, errors.Join(d.MakeFormer(), d.DropPartialCopy(), d.DropFormer())) },
	} {
		for _, linkWAL := range []bool{false, true} {
			d := newServer(t, linkWAL)
			put(t, d.Path(), ofOperatorInside...)
			drop(d)
			ok(t, os.RemoveAll(d.State()))
			var want []string
			for _, name := range ofOperatorInside {
				want = append(want, filepath.Base(name))
			}
			slices.Sort(want)
			if got := filesBelow(t, filepath.Dir(d.Path())); !slices.Equal(got, want) {
				t.Errorf("files after %s with linkWAL=%t:\n got %q\nwant %q", how, linkWAL, got, want)
			}
		}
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

// The source has been upgraded. Its old data is the way back.
func TestACopyWithTheLinksOfKeptDataIsRecognised(t *testing.T) {
	for _, suffix := range []string{".pg15-1", "/" + InsidePrefix + "pg15-1"} {
		source, copied, wal := newDir(t, "n1").Path(), filepath.Join(t.TempDir(), "r1"), disk.Resolved(t.TempDir())
		for _, dir := range []string{source + suffix, copied} {
			put(t, dir, VersionFile)
			ok(t, os.WriteFile(filepath.Join(dir, OptsFile), []byte(`postgres "-D" "`+source+`"`), 0o600))
			ok(t, os.Symlink(wal, filepath.Join(dir, WALLink)))
		}
		if place, other := SharedPlace(copied); place != wal || other != source+suffix {
			t.Errorf("SharedPlace = %q, %q; want %q, %q", place, other, wal, source+suffix)
		}
	}
}

func TestACopyMustNotUseTheWALOfItsRunningSource(t *testing.T) {
	source, copied, wal := newDir(t, "n1"), newDir(t, "n2"), t.TempDir()
	for _, d := range []*Dir{source, copied} {
		put(t, d.Path(), VersionFile, "postmaster.pid")
		ok(t, os.WriteFile(filepath.Join(d.Path(), OptsFile), []byte(`postgres "-D" "`+source.Path()+`"`), 0o600))
		ok(t, os.Symlink(wal, filepath.Join(d.Path(), WALLink)))
	}
	if err := copied.CheckOwnPlaces(); err == nil || !strings.Contains(err.Error(), source.Path()) {
		t.Errorf("CheckOwnPlaces of the copy = %v, want it to name the source", err)
	}
	ok(t, source.CheckOwnPlaces())
	ok(t, os.Remove(filepath.Join(source.Path(), "postmaster.pid"))) // so the data was moved by a copy
	ok(t, copied.CheckOwnPlaces())
}

func TestAnotherNodeMustNotUseTheTablespaceOfItsStoppedSource(t *testing.T) {
	source, space := newDir(t, "n1"), disk.Resolved(t.TempDir())
	copied, moved := newDir(t, "n2"), newDir(t, "n1")
	for _, d := range []*Dir{source, copied, moved} {
		put(t, d.Path(), VersionFile)
		title := `# Written anew at every start, for "n1" in "` + source.Path() + `".` + "\n"
		ok(t, os.WriteFile(filepath.Join(d.Path(), SettingsFile), []byte(title), 0o600))
		ok(t, os.Mkdir(filepath.Join(d.Path(), "pg_tblspc"), 0o700))
		ok(t, os.Symlink(space, filepath.Join(d.Path(), "pg_tblspc/16384")))
	}
	if err := copied.CheckOwnPlaces(); err == nil || !strings.Contains(err.Error(), space) {
		t.Errorf("CheckOwnPlaces of the copy = %v, want it to name the tablespace", err)
	}
	ok(t, source.CheckOwnPlaces())
	ok(t, moved.CheckOwnPlaces())
	ok(t, SetLink(filepath.Join(copied.Path(), "pg_tblspc/16384"), t.TempDir()))
	ok(t, copied.CheckOwnPlaces())
}

func TestABackupThatLeadsToOtherDirectoriesOfItsSourceIsRecognised(t *testing.T) {
	source := newServer(t, false).Path()
	space, slots := disk.Resolved(source+"-space"), disk.Resolved(t.TempDir())
	ok(t, os.Symlink(slots, source+"/pg_replslot"))
	for want, lead := range map[string]func(dir string) error{
		space: func(dir string) error { return os.WriteFile(dir+"/tablespace_map", []byte("1 "+space+"\n"), 0o600) },
		slots: func(dir string) error { return os.Symlink(slots, dir+"/pg_replslot") },
	} {
		backup := filepath.Join(t.TempDir(), "r1")
		put(t, backup, VersionFile)
		title := `# Written anew at every start, for "n1" in "` + source + `".` + "\n"
		ok(t, errors.Join(os.WriteFile(filepath.Join(backup, SettingsFile), []byte(title), 0o600), lead(backup)))
		if place, other := SharedPlace(backup); place != want || other != source {
			t.Errorf("SharedPlace = %q, %q; want %q, %q", place, other, want, source)
		}
	}
}

func TestDiscardLeavesOldDataThatIsKeptInside(t *testing.T) {
	d := newDir(t, "n1")
	put(t, d.Path(), VersionFile, InsidePrefix+keptName+"1/base/1/1259", "notes.txt")
	ok(t, d.Discard())
	if got := filesBelow(t, filepath.Dir(d.Path())); !slices.Equal(got, []string{"1259", "notes.txt"}) {
		t.Errorf("files after Discard = %q, want only the kept and the foreign one", got)
	}
}

func TestAnInterruptedRewindIsKnownUntilTheDataIsAnotherSystem(t *testing.T) {
	d := newDir(t, "n1")
	install := func(system string) { // in a new directory, as after a copy of the volume
		put(t, d.Path()+".next", VersionFile, controlFile)
		ok(t, errors.Join(os.WriteFile(filepath.Join(d.Path()+".next", controlFile), []byte(system), 0o600), os.RemoveAll(d.Path()), os.Rename(d.Path()+".next", d.Path())))
	}
	install("system 1")
	ok(t, d.SetBroken(true))
	for _, tt := range []struct {
		system string
		want   bool
	}{{"system 1", true}, {"", true}, {"system 2", false}} {
		if install(tt.system); d.IsBroken() != tt.want {
			t.Errorf("IsBroken with %q in pg_control = %t", tt.system, !tt.want)
		}
	}
	for _, record := range []string{"", "2049:131"} { // of earlier releases
		if ok(t, os.WriteFile(filepath.Join(d.State(), brokenFile), []byte(record), 0o600)); !d.IsBroken() {
			t.Errorf("IsBroken with the record %q = false", record)
		}
	}
}
