package datadir

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// A foreign file is one in a directory of the server that neither PostgreSQL nor helios has made, such as a dump. No
// other node need have it, so it is kept. Files inside PostgreSQL's own subdirectories, such as base, count as the server's.

// MaxConfigFile is the largest size of a configuration file. Each replacement of a data directory copies the files
// up to this size.
const MaxConfigFile = 4 << 20

// serverDirName matches the directories that PostgreSQL makes in a data directory or a tablespace
// (storage-file-layout.html), and those for its log.
var serverDirName = regexp.MustCompile(`^(base|global|log|PG_\d+_\d+|pgsql_tmp|pg_(commit_ts|dynshmem|log|logical|multixact|notify|replslot|serial|` +
	`snapshots|stat|stat_tmp|subtrans|tblspc|twophase|upgrade_output\.d|wal|xact))$`)

// isForeign reports whether an entry of a data directory is foreign, and has no copy in the directory copies.
func isForeign(dir string, e fs.DirEntry, copies string) bool {
	switch name := e.Name(); {
	case name == LostFound, name == "backup_manifest", WALName.MatchString(name):
		return false
	case e.IsDir():
		return !serverDirName.MatchString(name) && !isCopied(filepath.Join(dir, name), filepath.Join(copies, name))
	default:
		return isLarge(e)
	}
}

// isLarge reports whether e may be a file that is too large for a configuration file.
func isLarge(e fs.DirEntry) bool {
	info, err := e.Info()
	return err != nil || (info.Mode().IsRegular() && info.Size() > MaxConfigFile)
}

// isCopied reports whether all files below dir are small, and have the same content below other.
func isCopied(dir, other string) bool {
	return filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		if isLarge(e) {
			return fs.ErrNotExist
		}
		original, err := os.ReadFile(path)
		copied, missing := os.ReadFile(other + strings.TrimPrefix(path, dir))
		if !bytes.Equal(original, copied) {
			return fs.ErrNotExist
		}
		return errors.Join(err, missing)
	}) == nil
}

// Foreign returns the foreign files and directories in the data directory, and in the directories of tablespaces and WAL.
// It leaves out the directories that have a copy in saved.
func (d *Dir) Foreign(saved string) (paths []string) {
	all, _ := os.ReadDir(d.path) // the tools report a directory that cannot be read
	for _, e := range all {
		if isForeign(d.path, e, saved) {
			paths = append(paths, filepath.Join(d.path, e.Name()))
		}
	}
	places, major := LinksOf(d.path), d.Major()
	if dir := d.WALPlace(); dir != "" {
		places[WALLink] = dir
	}
	for link, place := range places {
		names, _ := Entries(place) // likewise
		for _, name := range names {
			isWAL := link == WALLink && WALName.MatchString(name)
			if !isWAL && !IsVersionDir(name, major) {
				paths = append(paths, filepath.Join(place, name))
			}
		}
	}
	slices.Sort(paths)
	return paths
}

// dropServerFiles deletes the files of a server that were moved to dir. The directory stays if it has foreign files, or
// one of the entries in keep.
func (d *Dir) dropServerFiles(dir string, keep ...string) error {
	all, err := os.ReadDir(dir)
	if err != nil {
		return disk.IgnoreGone(err)
	}
	stays := false
	for _, e := range all {
		if isForeign(dir, e, d.path) || slices.Contains(keep, e.Name()) {
			stays = true
		} else {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	if stays {
		return err
	}
	return errors.Join(err, os.Remove(dir))
}

// SharedPlace returns a directory for WAL or a tablespace to which the data directory dir leads, and another data directory
// that leads there too. It looks at the directories beside dir, and at the one that dir is a copy of.
func SharedPlace(dir string) (place, other string) {
	dir = disk.Resolved(dir)
	var others []string
	beside, _ := Entries(filepath.Dir(dir)) // what cannot be read is not known to be shared
	for _, name := range beside {
		others = append(others, filepath.Join(filepath.Dir(dir), name))
	}
	opts, _ := os.ReadFile(filepath.Join(dir, OptsFile))
	if m := dataOption.FindSubmatch(opts); m != nil {
		others = append(others, string(m[1]))
	}
	own := linkedPlaces(dir)
	for _, other := range others {
		if disk.Resolved(other) == dir || Major(other) != Major(dir) { // each version has its own part of a tablespace
			continue
		}
		for _, place := range linkedPlaces(other) {
			if slices.Contains(own, place) {
				return place, other
			}
		}
	}
	return "", ""
}

// dataOption finds the data directory in OptsFile (CreateOptsFile in postmaster.c).
var dataOption = regexp.MustCompile(`"-D" "([^"]+)"`)
