package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// Tablespaces, and often pg_wal, are outside the data directory, which only has links to them. A
// place is such a directory, or one that this package creates for the files of a replacement.

const (
	// placesFile is a file in the state directory. It lists the places that DropPartialCopy removes: those of a
	// copy while it is made, and afterwards those of the old files.
	placesFile = "copying"
	// linksFile is a file in the state directory with the links that the data directory has had. It tells a
	// clone the volumes after the data directory was emptied.
	linksFile = "links"
	// WALLink is the name of the directory or link for WAL in a data directory.
	WALLink = "pg_wal"
)

// WALName matches the names that PostgreSQL creates in pg_wal (xlog_internal.h).
var WALName = regexp.MustCompile(`^(` + walNames + `)$`)

// madePlace returns the name of a new directory on the volume of place. The labels become part of it.
func (d *Dir) madePlace(place string, labels ...string) string {
	return nearby(place, strings.Join(append(labels, fmt.Sprintf("%s-%d", d.name, time.Now().UnixMilli())), "."))
}

// oldLabel is in the name of a place with files that a replacement has moved away, and does not keep.
const oldLabel = "old"

// copyPlace returns the usual directory for a copy of the data directory. An operator may have made a directory of that
// name: it belongs to helios only if placesFile lists it.
func (d *Dir) copyPlace() string { return nearby(d.RealDir(), cloneSuffix[1:]) }

// DataSwap returns the swap for the data directory, without its lists of names.
func (d *Dir) DataSwap(keepOld bool) Swap {
	dir := d.RealDir()
	s := Swap{Dir: dir, New: d.copyPlace(), Old: d.madePlace(dir, oldLabel)}
	if disk.HasEntry(filepath.Split(s.New)) {
		s.New = d.madePlace(dir, cloneSuffix[1:])
	}
	if keepOld {
		s.Old = nearby(dir, keptName+stamp())
	}
	return s
}

// PlaceSwap returns the swap for the directory of pg_wal or of a tablespace, without its lists of names.
func (d *Dir) PlaceSwap(dir, link string, keepOld bool) Swap {
	near, label := dir, filepath.Base(link)
	if data := d.RealDir(); disk.IsBelow(dir, data) && !isMountPoint(dir) && !isMountPoint(filepath.Dir(dir)) {
		near = data // the parent of dir may not exist yet
	}
	s := Swap{Dir: dir, Link: link, New: d.madePlace(near, label), Old: d.madePlace(near, label, oldLabel)}
	if keepOld {
		s.Old = nearby(near, keptName+stamp()+"."+label)
	}
	return s
}

// WALPlace returns the directory of pg_wal if that is a link or a mount point, and otherwise "". If there
// is no pg_wal, it returns the directory to which the link has led, if that still exists.
func (d *Dir) WALPlace() string {
	dir := d.RealDir()
	if path := filepath.Join(dir, WALLink); isMountPoint(path) {
		return path
	}
	if disk.HasEntry(dir, WALLink) {
		return LinksOf(dir)[WALLink]
	}
	if known := d.KnownLinks()[WALLink]; disk.Exists(known) {
		return known
	}
	return ""
}

// KeptInside returns the directories with kept old files that are inside a directory of the server.
func (d *Dir) KeptInside() []string {
	kept := d.formerTablespaces()
	for _, dir := range append(linkedPlaces(d.path), d.path, filepath.Join(d.path, WALLink)) {
		all, _ := os.ReadDir(dir) // the tools report a directory that cannot be read
		for _, e := range all {
			if strings.HasPrefix(e.Name(), InsidePrefix+keptName) {
				kept = append(kept, filepath.Join(dir, e.Name()))
			}
		}
	}
	return kept
}

// isMadePlace reports whether madePlace has returned this path for this server.
func (d *Dir) isMadePlace(path string) bool {
	infix := "." + d.name + "-"
	at := strings.LastIndex(path, infix)
	if at < 0 {
		return false
	}
	_, err := strconv.ParseUint(path[at+len(infix):], 10, 64)
	return err == nil
}

// notePlaces stores the directories that DropPartialCopy removes.
func (d *Dir) notePlaces(places []string) error {
	if len(places) == 0 {
		return nil
	}
	return d.writeState(placesFile, strings.Join(places, "\n"))
}

// linkedPlaces returns the directories outside a data directory to which its links lead.
func linkedPlaces(dir string) []string { return slices.Collect(maps.Values(LinksOf(dir))) }

// LinksOf returns the targets of the links for tablespaces and WAL, by their path in a data directory.
func LinksOf(dir string) map[string]string {
	names := []string{WALLink}
	tablespaces, _ := Entries(filepath.Join(dir, "pg_tblspc")) // the tools report a directory that cannot be read
	for _, name := range tablespaces {
		names = append(names, "pg_tblspc/"+name)
	}
	links := map[string]string{}
	for _, name := range names {
		path := filepath.Join(dir, name)
		target, err := os.Readlink(path)
		switch {
		case err != nil:
		case disk.Exists(path):
			links[name] = disk.Resolved(path)
		case filepath.IsAbs(target):
			links[name] = target
		}
	}
	return links
}

// KnownLinks returns the content of linksFile. It is empty if the file cannot be read.
func (d *Dir) KnownLinks() map[string]string {
	known := map[string]string{}
	if text, err := os.ReadFile(filepath.Join(d.state, linksFile)); err == nil && json.Unmarshal(text, &known) != nil {
		clear(known)
	}
	return known
}

// noteLinks updates linksFile. A missing link stays in it, because the data directory may be being
// emptied.
func (d *Dir) noteLinks() error {
	before := d.KnownLinks()
	now := maps.Clone(before)
	if disk.HasEntry(d.path, WALLink) {
		delete(now, WALLink)
	}
	maps.Copy(now, LinksOf(d.path))
	if maps.Equal(now, before) && disk.Exists(filepath.Join(d.state, linksFile)) {
		return nil
	}
	text, err := json.Marshal(now)
	if err != nil {
		return err
	}
	return d.writeState(linksFile, string(text))
}

// Tidy prepares the directories of an existing server for clones and rewinds. It notes their places, and
// removes each lost+found that the server may not read.
func (d *Dir) Tidy() error {
	err := d.noteLinks()
	for _, dir := range append(linkedPlaces(d.path), d.path, filepath.Join(d.path, WALLink)) {
		err = errors.Join(err, clearLostFound(dir))
	}
	return d.failed(err)
}

// Unsettled reports whether a replacement or a copy may have left work for [Dir.FinishClone] or
// [Dir.DropPartialCopy].
func (d *Dir) Unsettled() bool {
	return disk.Exists(filepath.Join(d.state, replacementFile)) || disk.Exists(filepath.Join(d.state, placesFile))
}
