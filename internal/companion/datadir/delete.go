package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// Delete deletes the data directory, but not the WAL and the tablespaces to which its links lead.
func (d *Dir) Delete() error { return os.RemoveAll(d.path) }

// Discard is like Delete for a directory that may be a mount point or a link. It leaves lost+found, foreign files, and
// old data that is kept inside.
func (d *Dir) Discard() error { return dropServerFiles(d.path, "", "") }

// DropPartialCopy removes what an unfinished copy has left, and the files that a finished one has
// replaced. It does nothing while a replacement is incomplete.
func (d *Dir) DropPartialCopy() error {
	if disk.Exists(filepath.Join(d.state, replacementFile)) {
		return nil
	}
	path := filepath.Join(d.state, placesFile)
	list, err := os.ReadFile(path)
	if err != nil {
		return disk.IgnoreGone(err)
	}
	for place := range strings.SplitSeq(string(list), "\n") {
		made := d.isMadePlace(place) || place == d.copyPlace()
		if made && !slices.Contains(linkedPlaces(d.path), disk.Resolved(place)) {
			err = errors.Join(err, d.dropOldData(place))
		}
	}
	return errors.Join(err, os.Remove(path), disk.SyncDir(d.state))
}

// dropOldData removes a copy, or the files that a replacement has moved away, with their tablespaces and their WAL.
func (d *Dir) dropOldData(dir string) error {
	err := d.dropPlaces(LinksOf(dir))
	// The names are those of DataSwap and PlaceSwap.
	switch swapped, isOld := strings.CutSuffix(strings.TrimRight(dir, "0123456789"), "."+oldLabel+"."+d.name+"-"); {
	case !isOld:
		return errors.Join(err, os.RemoveAll(dir))
	case swapped == d.RealDir(), swapped+"." == filepath.Join(d.RealDir(), InsidePrefix):
		return errors.Join(err, dropServerFiles(dir, "", d.path))
	case strings.HasSuffix(swapped, "."+WALLink):
		return errors.Join(err, dropServerFiles(dir, WALLink, d.path))
	}
	return errors.Join(err, dropServerFiles(dir, anyTablespace, ""))
}

// dropPlaces removes the server's files from directories for tablespaces or WAL that a clone of this server has created, unless
// the server uses them. It leaves all others, because another server on the same machine may use them:
// a standby that replays CREATE TABLESPACE accepts a directory that its primary uses
// (create_tablespace_directories in tablespace.c).
func (d *Dir) dropPlaces(links map[string]string) error {
	used := linkedPlaces(d.path)
	var errs error
	for link, place := range links {
		if d.isMadePlace(place) && !slices.ContainsFunc(used, func(dir string) bool { return disk.IsBelow(dir, disk.Resolved(place)) }) {
			errs = errors.Join(errs, dropServerFiles(place, link, d.path))
		}
	}
	return errs
}

// DropKeptInside deletes the directories of [Dir.KeptInside].
func (d *Dir) DropKeptInside() error {
	for _, dir := range d.KeptInside() {
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
	}
	return nil
}

// DropFormer deletes the former data, or what an interrupted call has left of it. It leaves foreign files, and all
// WAL if some of it was never archived. The server may run.
func (d *Dir) DropFormer() error {
	f, err := d.readFormer()
	if err != nil || len(f.Swaps) == 0 {
		return d.failed(err)
	}
	if disk.Exists(filepath.Join(d.state, replacementFile)) { // it may be moving the former data
		return d.failed(errors.New("the data directory is being replaced"))
	}
	data := f.Swaps[0].Old
	if Major(d.path) != f.Major {
		err = dropVersion(data, f.Major)
	}
	var keep []string
	if HasUnarchived(data) {
		keep = append(keep, WALLink)
	}
	for _, s := range f.Swaps {
		if !slices.Contains(keep, s.Link) {
			err = errors.Join(err, dropServerFiles(s.Old, s.Link, d.path, keep...))
		}
	}
	if err != nil {
		return d.failed(err)
	}
	return d.failed(errors.Join(os.Remove(filepath.Join(d.state, formerFile)), disk.SyncDir(d.state)))
}

// HasUnarchived reports whether a data directory has WAL that waits for the archiver (xlogarchive.c).
func HasUnarchived(dir string) bool { return len(Unarchived(dir)) > 0 }

// Unarchived returns the names of the WAL files that wait for the archiver.
func Unarchived(dir string) (names []string) {
	pgWAL := filepath.Join(dir, WALLink)
	statuses, _ := Entries(filepath.Join(pgWAL, "archive_status")) // without it there is nothing to archive
	for _, status := range statuses {
		if name, ready := strings.CutSuffix(status, ".ready"); ready && disk.HasEntry(pgWAL, name) {
			names = append(names, name)
		}
	}
	return names
}

// DropSlots deletes the replication slots in a restored backup or a new copy.
func DropSlots(dir string) error { return emptyDir(filepath.Join(dir, "pg_replslot")) }

// DropScratch deletes a working directory inside the state directory. It refuses any other path.
func (d *Dir) DropScratch(dir string) error {
	if filepath.Dir(dir) != filepath.Clean(d.state) {
		return fmt.Errorf("%s is not in the state directory %s", dir, d.state)
	}
	return os.RemoveAll(dir)
}

// MakeScratch creates a working directory like [os.MkdirTemp]. The result drop deletes it.
func MakeScratch(parent, pattern string) (dir string, drop func() error, err error) {
	dir, err = os.MkdirTemp(parent, pattern)
	return dir, func() error { return os.RemoveAll(dir) }, err
}

// SetWALAside copies files of pg_wal to the state directory, and then deletes them in the given order.
func (d *Dir) SetWALAside(names []string) error {
	if err := d.MakeState(); err != nil {
		return err
	}
	root := filepath.Join(d.state, "aside")
	dir := filepath.Join(root, time.Now().UTC().Format("20060102T150405.000"))
	for _, path := range []string{root, dir} {
		if err := d.user.Mkdir(path); err != nil {
			return err
		}
	}
	pgWAL := filepath.Join(d.path, "pg_wal")
	for _, name := range names {
		if err := d.user.Install(filepath.Join(pgWAL, name), filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	if err := errors.Join(disk.SyncDir(dir), disk.SyncDir(root)); err != nil {
		return err
	}
	for _, name := range names { // history files last: they show which segments are foreign
		if err := os.Remove(filepath.Join(pgWAL, name)); err != nil {
			return err
		}
	}
	return disk.SyncDir(pgWAL)
}

func removeAll(paths []string) (errs error) {
	for _, path := range paths {
		errs = errors.Join(errs, os.RemoveAll(path))
	}
	return errs
}

// emptyDir removes the content of a directory.
func emptyDir(dir string) error {
	names, err := Entries(dir)
	for _, name := range names {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, name)))
	}
	return err
}
