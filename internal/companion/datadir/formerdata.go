package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// The former data is the data that a server had before a major upgrade. It is kept on its volumes until
// the upgrade is finished or rolled back. Tablespaces do not move: each major version has its own
// subdirectory there (TABLESPACE_VERSION_DIRECTORY in relpath.h).

// formerFile is the file in the state directory that describes the former data. It is written before the first
// file moves, and removed after the last one is gone.
const formerFile = "former"

// former is the content of formerFile.
type former struct {
	Major int    `json:"major"`
	Swaps []Swap `json:"swaps"` // their directories Old have the files; the first one is for the data directory
}

// readFormer returns the content of formerFile. It has no swaps if there is no such file.
func (d *Dir) readFormer() (f former, err error) {
	path := filepath.Join(d.state, formerFile)
	text, err := os.ReadFile(path)
	if err != nil {
		return f, disk.IgnoreGone(err)
	}
	if json.Unmarshal(text, &f) != nil || len(f.Swaps) == 0 {
		return former{}, fmt.Errorf("%s is damaged; remove it, and the data of the previous major version", path)
	}
	return f, nil
}

// Former returns the directory with the data from before a major upgrade; "" if there is none.
func (d *Dir) Former() string {
	f, _ := d.readFormer() // the methods that change the former data report the error
	if len(f.Swaps) == 0 || !disk.HasEntry(f.Swaps[0].Old, VersionFile) {
		return ""
	}
	return f.Swaps[0].Old
}

// CheckFormer returns an error if a part of the former data is missing. It returns nil if there is no former data,
// and while files are moved.
func (d *Dir) CheckFormer() error {
	dir := d.Former()
	if dir == "" || disk.Exists(filepath.Join(d.state, replacementFile)) {
		return nil
	}
	for _, part := range []string{controlFile, "base", "pg_xact", WALLink} {
		if path := filepath.Join(dir, part); !disk.Exists(path) {
			return fmt.Errorf("%s is missing", path)
		}
	}
	major := Major(dir)
	for link, place := range LinksOf(dir) {
		names, err := Entries(place)
		if err != nil {
			return err
		}
		if link != WALLink && !slices.ContainsFunc(names, func(name string) bool { return IsVersionDir(name, major) }) {
			return fmt.Errorf("the tablespace in %s lacks the files of PostgreSQL %d", place, major)
		}
	}
	return nil
}

// ConfiguredDir returns the directory with the server's own configuration files. That is the former data
// until the server is cloned.
func (d *Dir) ConfiguredDir() string {
	if dir := d.Former(); dir != "" && !disk.HasEntry(d.path, VersionFile) {
		return dir
	}
	return d.path
}

// VersionDirs returns the directories of a major version in the tablespaces of a data directory.
func VersionDirs(dir string, major int) (found []string) {
	for link, place := range LinksOf(dir) {
		names, _ := Entries(place) // the tools report a directory that cannot be read
		for _, name := range names {
			if link != WALLink && IsVersionDir(name, major) {
				found = append(found, filepath.Join(place, name))
			}
		}
	}
	return found
}

// formerTablespaces returns the directories of the former data in tablespaces.
func (d *Dir) formerTablespaces() []string {
	dir := d.Former()
	if dir == "" {
		return nil
	}
	return VersionDirs(dir, Major(dir))
}

// WholeReplacement returns a replacement of the data directory and of pg_wal, without its lists of names.
func (d *Dir) WholeReplacement(keepOld bool) *Replacement {
	r := &Replacement{Swaps: []Swap{d.DataSwap(keepOld)}, KeepOld: keepOld}
	if dir := d.WALPlace(); dir != "" && disk.HasEntry(d.path, WALLink) {
		r.Swaps = append(r.Swaps, d.PlaceSwap(dir, WALLink, keepOld))
	}
	return r
}

// ReplaceKeepingFormer carries out r, and makes the present files the former data.
func (d *Dir) ReplaceKeepingFormer(r *Replacement) error {
	f := former{Major: Major(d.path), Swaps: r.Swaps}
	for n, s := range r.Swaps {
		if dir, name := filepath.Split(s.Old); !strings.HasPrefix(name, InsidePrefix) { // KeptInside needs the usual name
			at := strings.LastIndex(name, keptName)
			r.Swaps[n].Old = fmt.Sprintf("%s%spg%d-%s", dir, name[:at], f.Major, name[at+len(keptName):])
		}
	}
	text, err := json.Marshal(f)
	if err := errors.Join(err, r.ListOld(), d.noteLinks()); err != nil {
		return err
	}
	if err := d.writeState(formerFile, string(text)); err != nil {
		return err
	}
	return d.Replace(r)
}

// MakeFormer makes the present files the former data. The data directory is then empty.
func (d *Dir) MakeFormer() error {
	if dir := d.Former(); dir != "" {
		return fmt.Errorf("%s has the data of an earlier upgrade; remove it", dir)
	}
	r := d.WholeReplacement(true)
	if err := d.PrepareCopy(r, nil); err != nil {
		return err
	}
	return d.ReplaceKeepingFormer(r)
}

// BringBackFormer replaces the present files by the former data, or by nothing if there is none. If keep
// is true, it returns the directory that has the present files afterwards. Otherwise it deletes their
// tablespaces, and leaves the rest for [Dir.DropPartialCopy].
func (d *Dir) BringBackFormer(keep bool) (kept string, err error) {
	f, err := d.readFormer()
	if err != nil {
		return "", err
	}
	r := d.WholeReplacement(keep)
	if d.Former() == "" {
		err = d.PrepareCopy(r, nil)
	} else {
		r.Swaps = []Swap{r.Swaps[0]}
		for _, s := range f.Swaps[1:] {
			r.Swaps = append(r.Swaps, d.PlaceSwap(s.Dir, s.Link, keep))
		}
		for n, s := range f.Swaps {
			r.Swaps[n].New = s.Old
		}
	}
	if major := Major(d.path); keep {
		kept = r.Swaps[0].Old
	} else if major != f.Major {
		err = errors.Join(err, dropVersion(d.path, major))
	}
	if err := errors.Join(err, r.ListOld()); err != nil {
		return "", err
	}
	return kept, d.Replace(r)
}
