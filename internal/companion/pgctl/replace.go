package pgctl

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// A swap exchanges files of one directory of the server. The directory itself stays, because it may
// be a mount point. New and Old are on the same volume as Dir.
type swap struct {
	Dir  string   `json:"dir"`  // the data directory, the directory of pg_wal, or that of a tablespace
	Link string   `json:"link"` // the path in the data directory that leads to Dir; "" for the data directory
	New  string   `json:"new"`  // contains the new files
	Old  string   `json:"old"`  // receives the old files
	Out  []string `json:"out"`  // names that move from Dir to Old
	In   []string `json:"in"`   // names that move from New to Dir
}

// A replacement gives a server new files. It is stored before the first file moves, so that the next
// process can complete it. PG_VERSION leaves first and arrives last: while the files are a mixture, the
// data directory contains no server.
type replacement struct {
	Swaps   []swap `json:"swaps"`    // the first one is for the data directory
	KeepOld bool   `json:"keep_old"` // the old files are not removed afterwards
	Emptied bool   `json:"emptied"`  // all old files have moved
}

// replacementFile is the file in Config.State with the replacement that is in progress.
const replacementFile = "replacing"

const versionFile = "PG_VERSION"

// stamp returns the time, for the name of a directory.
func stamp() string { return time.Now().UTC().Format("20060102T150405.000") }

// replace carries out a replacement whose swaps have no field In yet. It leaves the old files for
// dropPartialCopy.
func (i *Instance) replace(r *replacement) error {
	staying, err := r.staying()
	if err != nil {
		return err
	}
	for n := range r.Swaps {
		s := &r.Swaps[n]
		s.In, err = entries(s.New)
		if err != nil {
			return err
		}
		if n == 0 {
			s.In = slices.DeleteFunc(s.In, func(name string) bool { return slices.Contains(staying, name) })
		}
		if len(s.Out) > 0 {
			if err := errors.Join(i.user.Mkdir(s.Old), syncDir(filepath.Dir(s.Old))); err != nil {
				return err
			}
		}
	}
	if err := i.saveReplacement(r); err != nil {
		return err
	}
	return i.complete(r)
}

// staying returns the entries of the data directory that cannot move: mount points, directories that
// contain a tablespace or WAL, and directories of other users.
func (r *replacement) staying() ([]string, error) {
	dir := r.Swaps[0].Dir
	names, err := entries(dir)
	return slices.DeleteFunc(names, func(name string) bool {
		path := filepath.Join(dir, name)
		info, err := os.Lstat(path)
		return err != nil || !info.IsDir() || (!isMountPoint(path) && isWritable(path) &&
			!slices.ContainsFunc(r.Swaps[1:], func(s swap) bool { return isBelow(s.Dir, path) }))
	}), err
}

// listOld sets the field Out for the data directory and for pg_wal.
func (r *replacement) listOld() error {
	staying, err := r.staying()
	if err != nil {
		return err
	}
	for _, name := range staying {
		own := name == "base" || name == "global" || strings.HasPrefix(name, "pg_")
		if own && !slices.Contains([]string{walLink, "pg_stat_tmp", "pg_log"}, name) {
			return fmt.Errorf("%s cannot be replaced, because it is a mount point, is not writable or contains a tablespace; "+
				"make it an ordinary directory", filepath.Join(r.Swaps[0].Dir, name))
		}
	}
	for n := range r.Swaps {
		s := &r.Swaps[n]
		names, err := entries(s.Dir)
		switch {
		case err != nil:
			return err
		case n == 0:
			s.Out = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(staying, name) })
		case s.Link == walLink:
			s.Out = slices.DeleteFunc(names, func(name string) bool { return !walName.MatchString(name) })
		}
	}
	return nil
}

// undo gives the server the files that it had before a replacement. It leaves the new ones for
// dropPartialCopy.
func (i *Instance) undo(done *replacement) error {
	back := &replacement{}
	for _, s := range done.Swaps {
		back.Swaps = append(back.Swaps, swap{Dir: s.Dir, Link: s.Link, New: s.Old, Old: s.New, Out: s.In})
	}
	if err := back.listOld(); err != nil {
		return err
	}
	err := i.replace(back)
	for _, s := range back.Swaps {
		_ = os.Remove(s.New) // it is empty, unless the replacement has failed
	}
	return err
}

func (i *Instance) saveReplacement(r *replacement) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return i.writeState(replacementFile, string(text))
}

// writeState writes a file in Config.State durably.
func (i *Instance) writeState(name, text string) error {
	if err := i.makeState(); err != nil {
		return err
	}
	return errors.Join(i.user.Replace(filepath.Join(i.cfg.State, name), strings.NewReader(text), 0o600, true), syncDir(i.cfg.State))
}

// finishReplacement completes a replacement that a crash has interrupted.
func (i *Instance) finishReplacement() error {
	path := filepath.Join(i.cfg.State, replacementFile)
	text, err := os.ReadFile(path)
	if err != nil {
		return ignoreGone(err)
	}
	var r replacement
	if err := json.Unmarshal(text, &r); err != nil || len(r.Swaps) == 0 {
		return fmt.Errorf("%s is damaged; remove it, and empty the data directory", path)
	}
	return i.complete(&r)
}

// complete moves the files of a stored replacement. It may be repeated.
func (i *Instance) complete(r *replacement) error {
	stored := filepath.Join(i.cfg.State, replacementFile)
	if lost := r.lostFile(); lost != "" { // the rest must not become a server
		return errors.Join(fmt.Errorf("%s was removed while the data directory was being replaced", lost), os.Remove(stored))
	}
	if !r.Emptied {
		if err := i.moveOut(r); err != nil {
			return err
		}
	}
	if err := i.moveIn(r); err != nil {
		return err
	}
	var unused []string
	for _, s := range r.Swaps {
		if unused = append(unused, s.New); !r.KeepOld {
			unused = append(unused, s.Old)
		}
	}
	if err := errors.Join(i.notePlaces(unused), i.setBroken(false), clearLostFound(r.Swaps[0].Dir)); err != nil {
		return err
	}
	return errors.Join(os.Remove(stored), syncDir(i.cfg.State))
}

// lostFile returns a new file that is neither at its old nor at its new place, or "".
func (r *replacement) lostFile() string {
	for _, s := range r.Swaps {
		for _, name := range s.In {
			if !hasEntry(s.New, name) && (!r.Emptied || !hasEntry(s.Dir, name)) {
				return filepath.Join(s.New, name)
			}
		}
	}
	return ""
}

func hasEntry(dir, name string) bool {
	_, err := os.Lstat(filepath.Join(dir, name))
	return !gone(err)
}

// moveOut moves the old files away. Their links then lead to the old WAL and tablespaces, so that a
// server that is started there does not change the new ones.
func (i *Instance) moveOut(r *replacement) error {
	data := r.Swaps[0]
	if err := moveAll(data.Dir, data.Old, versionFile); err != nil {
		return err
	}
	for _, s := range r.Swaps {
		if err := moveAll(s.Dir, s.Old, s.Out...); err != nil {
			return err
		}
		if s.Link != "" && len(s.Out) > 0 {
			if err := ignoreGone(setLink(filepath.Join(data.Old, s.Link), s.Old)); err != nil {
				return err
			}
		}
	}
	r.Emptied = true
	return i.saveReplacement(r)
}

// moveIn moves the new files to their places.
func (i *Instance) moveIn(r *replacement) error {
	data := r.Swaps[0]
	for _, s := range r.Swaps {
		names := slices.DeleteFunc(slices.Clone(s.In), func(name string) bool { return name == versionFile })
		if len(names) == 0 && s.Link != "" {
			continue
		}
		if err := errors.Join(i.user.MkdirAll(s.Dir), moveAll(s.New, s.Dir, names...)); err != nil {
			return err
		}
		if s.Link != "" {
			if err := setLink(filepath.Join(data.Dir, s.Link), s.Dir); err != nil {
				return err
			}
		}
	}
	return errors.Join(moveAll(data.New, data.Dir, versionFile), syncDir(filepath.Dir(data.Dir)))
}

// moveAll moves entries to another directory, durably. It skips those that have already moved.
func moveAll(from, to string, names ...string) error {
	for _, name := range names {
		if !hasEntry(from, name) {
			continue
		}
		if err := os.Rename(filepath.Join(from, name), filepath.Join(to, name)); err != nil {
			return err
		}
	}
	return errors.Join(syncDir(to), syncDir(from))
}

// setLink makes link lead to target. It leaves a directory alone: that is the target itself.
func setLink(link, target string) error {
	if info, err := os.Lstat(link); err == nil && info.IsDir() {
		return nil
	}
	if err := ignoreGone(os.Remove(link)); err != nil {
		return err
	}
	if err := os.Symlink(target, link); err != nil {
		return err
	}
	return syncDir(filepath.Dir(link))
}
