package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// A Swap exchanges files of one directory of the server. The directory itself stays, because it may
// be a mount point. New and Old are on the same volume as Dir.
type Swap struct {
	Dir  string   `json:"dir"`  // the data directory, the directory of pg_wal, or that of a tablespace
	Link string   `json:"link"` // the path in the data directory that leads to Dir; "" for the data directory
	New  string   `json:"new"`  // contains the new files
	Old  string   `json:"old"`  // receives the old files
	Out  []string `json:"out"`  // names that move from Dir to Old
	In   []string `json:"in"`   // names that move from New to Dir
}

// A Replacement gives a server new files. It is stored before the first file moves, so that the next
// process can complete it. PG_VERSION leaves first and arrives last: while the files are a mixture, the
// data directory contains no server.
type Replacement struct {
	Swaps   []Swap `json:"swaps"`    // the first one is for the data directory
	KeepOld bool   `json:"keep_old"` // the old files are not removed afterwards
	Emptied bool   `json:"emptied"`  // all old files have moved
}

// replacementFile is the file in the state directory with the replacement that is in progress.
const replacementFile = "replacing"

// stamp returns the time, for the name of a directory.
func stamp() string { return time.Now().UTC().Format("20060102T150405.000") }

// Replace carries out a replacement whose swaps have no field In yet. It leaves the old files for
// DropPartialCopy.
func (d *Dir) Replace(r *Replacement) error {
	staying, err := r.staying()
	if err != nil {
		return err
	}
	for n := range r.Swaps {
		s := &r.Swaps[n]
		s.In, err = Entries(s.New)
		if err != nil {
			return err
		}
		if n == 0 {
			s.In = slices.DeleteFunc(s.In, func(name string) bool { return slices.Contains(staying, name) })
		}
		if len(s.Out) > 0 {
			if err := errors.Join(d.user.Mkdir(s.Old), disk.SyncDir(filepath.Dir(s.Old))); err != nil {
				return err
			}
		}
	}
	if err := d.saveReplacement(r); err != nil {
		return err
	}
	return d.complete(r)
}

// staying returns the entries of the data directory that cannot move: mount points, directories that
// contain a tablespace or WAL, and directories of other users.
func (r *Replacement) staying() ([]string, error) {
	dir := r.Swaps[0].Dir
	names, err := Entries(dir)
	return slices.DeleteFunc(names, func(name string) bool {
		path := filepath.Join(dir, name)
		info, err := os.Lstat(path)
		if err != nil || !info.IsDir() {
			return true
		}
		movable := !isMountPoint(path) && disk.IsWritable(path)
		holdsPlace := slices.ContainsFunc(r.Swaps[1:], func(s Swap) bool { return disk.IsBelow(s.Dir, path) })
		return movable && !holdsPlace
	}), err
}

// ListOld sets the field Out for the data directory and for pg_wal.
func (r *Replacement) ListOld() error {
	staying, err := r.staying()
	if err != nil {
		return err
	}
	for _, name := range staying {
		own := name == "base" || name == "global" || strings.HasPrefix(name, "pg_")
		if own && !slices.Contains([]string{WALLink, "pg_stat_tmp", "pg_log"}, name) {
			return fmt.Errorf("%s cannot be replaced, because it is a mount point, is not writable or contains a tablespace; "+
				"make it an ordinary directory", filepath.Join(r.Swaps[0].Dir, name))
		}
	}
	for n := range r.Swaps {
		s := &r.Swaps[n]
		names, err := Entries(s.Dir)
		switch {
		case err != nil:
			return err
		case n == 0:
			s.Out = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(staying, name) })
		case s.Link == WALLink:
			s.Out = slices.DeleteFunc(names, func(name string) bool { return !WALName.MatchString(name) })
		}
	}
	return nil
}

// Undo gives the server the files that it had before a replacement. It leaves the new ones for
// DropPartialCopy.
func (d *Dir) Undo(done *Replacement) error {
	back := &Replacement{}
	for _, s := range done.Swaps {
		back.Swaps = append(back.Swaps, Swap{Dir: s.Dir, Link: s.Link, New: s.Old, Old: s.New, Out: s.In})
	}
	if err := back.ListOld(); err != nil {
		return err
	}
	err := d.Replace(back)
	for _, s := range back.Swaps {
		_ = os.Remove(s.New) // it is empty, unless the replacement has failed
	}
	return err
}

func (d *Dir) saveReplacement(r *Replacement) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return d.writeState(replacementFile, string(text))
}

// FinishReplacement completes a replacement that a crash has interrupted.
func (d *Dir) FinishReplacement() error {
	path := filepath.Join(d.state, replacementFile)
	text, err := os.ReadFile(path)
	if err != nil {
		return disk.IgnoreGone(err)
	}
	var r Replacement
	if err := json.Unmarshal(text, &r); err != nil || len(r.Swaps) == 0 {
		return fmt.Errorf("%s is damaged; remove it, and empty the data directory", path)
	}
	return d.complete(&r)
}

// complete moves the files of a stored replacement. It may be repeated.
func (d *Dir) complete(r *Replacement) error {
	stored := filepath.Join(d.state, replacementFile)
	if lost := r.lostFile(); lost != "" { // the rest must not become a server
		return errors.Join(fmt.Errorf("%s was removed while the data directory was being replaced", lost), os.Remove(stored))
	}
	if !r.Emptied {
		if err := d.moveOut(r); err != nil {
			return err
		}
	}
	if err := d.moveIn(r); err != nil {
		return err
	}
	var unused []string
	for _, s := range r.Swaps {
		if unused = append(unused, s.New); !r.KeepOld {
			unused = append(unused, s.Old)
		}
	}
	if err := errors.Join(d.notePlaces(unused), d.SetBroken(false), clearLostFound(r.Swaps[0].Dir)); err != nil {
		return err
	}
	return errors.Join(os.Remove(stored), disk.SyncDir(d.state))
}

// lostFile returns a new file that is neither at its old nor at its new place, or "".
func (r *Replacement) lostFile() string {
	for _, s := range r.Swaps {
		for _, name := range s.In {
			if !disk.HasEntry(s.New, name) && (!r.Emptied || !disk.HasEntry(s.Dir, name)) {
				return filepath.Join(s.New, name)
			}
		}
	}
	return ""
}

// moveOut moves the old files away. Their links then lead to the old WAL and tablespaces, so that a
// server that is started there does not change the new ones.
func (d *Dir) moveOut(r *Replacement) error {
	data := r.Swaps[0]
	if err := moveAll(data.Dir, data.Old, VersionFile); err != nil {
		return err
	}
	for _, s := range r.Swaps {
		if err := moveAll(s.Dir, s.Old, s.Out...); err != nil {
			return err
		}
		if s.Link != "" && len(s.Out) > 0 {
			if err := disk.IgnoreGone(SetLink(filepath.Join(data.Old, s.Link), s.Old)); err != nil {
				return err
			}
		}
	}
	r.Emptied = true
	return d.saveReplacement(r)
}

// moveIn moves the new files to their places.
func (d *Dir) moveIn(r *Replacement) error {
	data := r.Swaps[0]
	for _, s := range r.Swaps {
		names := slices.DeleteFunc(slices.Clone(s.In), func(name string) bool { return name == VersionFile })
		if len(names) == 0 && s.Link != "" {
			continue
		}
		if err := errors.Join(d.user.MkdirAll(s.Dir), moveAll(s.New, s.Dir, names...)); err != nil {
			return err
		}
		if s.Link != "" {
			if err := SetLink(filepath.Join(data.Dir, s.Link), s.Dir); err != nil {
				return err
			}
		}
	}
	return errors.Join(moveAll(data.New, data.Dir, VersionFile), disk.SyncDir(filepath.Dir(data.Dir)))
}

// moveAll moves entries to another directory, durably. It skips those that have already moved.
func moveAll(from, to string, names ...string) error {
	for _, name := range names {
		if !disk.HasEntry(from, name) {
			continue
		}
		if err := os.Rename(filepath.Join(from, name), filepath.Join(to, name)); err != nil {
			return err
		}
	}
	return errors.Join(disk.SyncDir(to), disk.SyncDir(from))
}

// SetLink makes link lead to target. It leaves a directory alone: that is the target itself.
func SetLink(link, target string) error {
	if info, err := os.Lstat(link); err == nil && info.IsDir() {
		return nil
	}
	if err := disk.IgnoreGone(os.Remove(link)); err != nil {
		return err
	}
	if err := os.Symlink(target, link); err != nil {
		return err
	}
	return disk.SyncDir(filepath.Dir(link))
}
