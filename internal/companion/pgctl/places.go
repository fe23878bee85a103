package pgctl

import (
	"context"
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
)

// Tablespaces, and often pg_wal, are outside the data directory, which only has links to them. A
// place is such a directory, or one that this package creates for the files of a replacement.

const (
	// placesFile is a file in Config.State. It lists the places that dropPartialCopy removes: those of a
	// copy while it is made, and afterwards those of the old files.
	placesFile = "copying"
	// linksFile is a file in Config.State with the links that the data directory has had. It tells a
	// clone the volumes after the data directory was emptied.
	linksFile = "links"
	// walLink is the name of the directory or link for WAL in a data directory.
	walLink = "pg_wal"
)

// walName matches the names that PostgreSQL creates in pg_wal (xlog_internal.h).
var walName = regexp.MustCompile(`^([0-9A-F]{24}|[0-9A-F]{8}\.history|archive_status$|summaries$|xlogtemp\.|RECOVERY(XLOG|HISTORY)$)`)

// madePlace returns the name of a new directory on the volume of place. The labels become part of it.
func (i *Instance) madePlace(place string, labels ...string) string {
	return nearby(place, strings.Join(append(labels, fmt.Sprintf("%s-%d", i.cfg.Name, time.Now().UnixMilli())), "."))
}

// dataSwap returns the swap for the data directory, without its lists of names.
func (i *Instance) dataSwap(keepOld bool) swap {
	dir := i.realDir()
	s := swap{Dir: dir, New: nearby(dir, cloneSuffix[1:]), Old: i.madePlace(dir, "old")}
	if keepOld {
		s.Old = nearby(dir, keptName+stamp())
	}
	return s
}

// placeSwap returns the swap for the directory of pg_wal or of a tablespace, without its lists of names.
func (i *Instance) placeSwap(dir, link string, keepOld bool) swap {
	near, label := dir, filepath.Base(link)
	if data := i.realDir(); isBelow(dir, data) && !isMountPoint(dir) && !isMountPoint(filepath.Dir(dir)) {
		near = data // the parent of dir may not exist yet
	}
	s := swap{Dir: dir, Link: link, New: i.madePlace(near, label), Old: i.madePlace(near, label, "old")}
	if keepOld {
		s.Old = nearby(near, keptName+stamp()+"."+label)
	}
	return s
}

// walDir returns the directory of pg_wal if that is a link or a mount point, and otherwise "". If there
// is no pg_wal, it returns the directory to which the link has led, if that still exists.
func (i *Instance) walDir() string {
	dir := i.realDir()
	if path := filepath.Join(dir, walLink); isMountPoint(path) {
		return path
	}
	if hasEntry(dir, walLink) {
		return linksOf(dir)[walLink]
	}
	if known := i.knownLinks()[walLink]; exists(known) {
		return known
	}
	return ""
}

// keptInside returns the directories with kept old files that are inside a directory of the server.
func (i *Instance) keptInside() []string {
	kept := i.formerTablespaces()
	for _, dir := range append(linkedPlaces(i.cfg.Dir), i.cfg.Dir, filepath.Join(i.cfg.Dir, walLink)) {
		all, _ := os.ReadDir(dir) // the tools report a directory that cannot be read
		for _, e := range all {
			if strings.HasPrefix(e.Name(), insidePrefix+keptName) {
				kept = append(kept, filepath.Join(dir, e.Name()))
			}
		}
	}
	return kept
}

// isMadePlace reports whether madePlace has returned this path for this server.
func (i *Instance) isMadePlace(path string) bool {
	mark := "." + i.cfg.Name + "-"
	at := strings.LastIndex(path, mark)
	if at < 0 {
		return false
	}
	_, err := strconv.ParseUint(path[at+len(mark):], 10, 64)
	return err == nil
}

// notePlaces stores the directories that dropPartialCopy removes.
func (i *Instance) notePlaces(places []string) error {
	if len(places) == 0 {
		return nil
	}
	return i.writeState(placesFile, strings.Join(places, "\n"))
}

// dropPartialCopy removes what an unfinished copy has left, and the files that a finished one has
// replaced. It does nothing while a replacement is incomplete.
func (i *Instance) dropPartialCopy() error {
	if exists(filepath.Join(i.cfg.State, replacementFile)) {
		return nil
	}
	err := i.dropOldData(i.dataSwap(false).New)
	path := filepath.Join(i.cfg.State, placesFile)
	list, readErr := os.ReadFile(path)
	if readErr != nil {
		return errors.Join(err, ignoreGone(readErr))
	}
	for place := range strings.SplitSeq(string(list), "\n") {
		if i.isMadePlace(place) && !slices.Contains(linkedPlaces(i.cfg.Dir), resolved(place)) {
			err = errors.Join(err, i.dropOldData(place))
		}
	}
	return errors.Join(err, os.Remove(path), syncDir(i.cfg.State))
}

// dropOldData removes a data directory that was replaced, with its tablespaces and its WAL.
func (i *Instance) dropOldData(dir string) error {
	return errors.Join(i.dropPlaces(linkedPlaces(dir)), os.RemoveAll(dir))
}

// dropPlaces removes directories for tablespaces or WAL that a clone of this server has created, unless
// the server uses them. It leaves all others, because another server on the same machine may use them:
// a standby that replays CREATE TABLESPACE accepts a directory that its primary uses
// (create_tablespace_directories in tablespace.c).
func (i *Instance) dropPlaces(places []string) error {
	used := linkedPlaces(i.cfg.Dir)
	var errs error
	for _, place := range places {
		if i.isMadePlace(place) && !slices.ContainsFunc(used, func(dir string) bool { return isBelow(dir, resolved(place)) }) {
			errs = errors.Join(errs, os.RemoveAll(place))
		}
	}
	return errs
}

// linkedPlaces returns the directories outside a data directory to which its links lead.
func linkedPlaces(dir string) []string { return slices.Collect(maps.Values(linksOf(dir))) }

// linksOf returns the targets of the links for tablespaces and WAL, by their path in a data directory.
func linksOf(dir string) map[string]string {
	names := []string{walLink}
	tablespaces, _ := entries(filepath.Join(dir, "pg_tblspc")) // the tools report a directory that cannot be read
	for _, name := range tablespaces {
		names = append(names, "pg_tblspc/"+name)
	}
	links := map[string]string{}
	for _, name := range names {
		path := filepath.Join(dir, name)
		target, err := os.Readlink(path)
		switch {
		case err != nil:
		case exists(path):
			links[name] = resolved(path)
		case filepath.IsAbs(target):
			links[name] = target
		}
	}
	return links
}

// knownLinks returns the content of linksFile. It is empty if the file cannot be read.
func (i *Instance) knownLinks() map[string]string {
	known := map[string]string{}
	if text, err := os.ReadFile(filepath.Join(i.cfg.State, linksFile)); err == nil && json.Unmarshal(text, &known) != nil {
		clear(known)
	}
	return known
}

// noteLinks updates linksFile. A missing link stays in it, because the data directory may be being
// emptied.
func (i *Instance) noteLinks() error {
	before := i.knownLinks()
	now := maps.Clone(before)
	if hasEntry(i.cfg.Dir, walLink) {
		delete(now, walLink)
	}
	maps.Copy(now, linksOf(i.cfg.Dir))
	if maps.Equal(now, before) && exists(filepath.Join(i.cfg.State, linksFile)) {
		return nil
	}
	text, err := json.Marshal(now)
	if err != nil {
		return err
	}
	return i.writeState(linksFile, string(text))
}

// Settle completes a replacement of the data directory that a crash has interrupted, and removes the
// files of an unfinished copy.
func (i *Instance) Settle(ctx context.Context) error {
	if !exists(filepath.Join(i.cfg.State, replacementFile)) && !exists(filepath.Join(i.cfg.State, placesFile)) {
		return nil
	}
	i.control.Lock()
	defer i.control.Unlock()
	if err := i.AwaitTools(ctx); err != nil {
		return err
	}
	if !i.Running() {
		if err := i.finishClone(); err != nil {
			return i.failed(err)
		}
	}
	return i.failed(i.dropPartialCopy())
}

// Tidy prepares the directories of an existing server for clones and rewinds. It notes their places, and
// removes each lost+found that the server may not read.
func (i *Instance) Tidy() error {
	err := i.noteLinks()
	for _, dir := range append(linkedPlaces(i.cfg.Dir), i.cfg.Dir, filepath.Join(i.cfg.Dir, walLink)) {
		err = errors.Join(err, clearLostFound(dir))
	}
	return i.failed(err)
}
