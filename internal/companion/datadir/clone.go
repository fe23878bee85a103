package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/heliosdb/helios/internal/companion/disk"
)

const (
	// cloneSuffix is the suffix of the directory in which a copy is made.
	cloneSuffix = ".clone"
	// keptName begins the name of a directory with old files that are kept.
	keptName = "diverged-"
	// oldSuffix belongs to the way in which earlier releases replace a data directory. The old directory
	// has the path of the copy with oldSuffix for a moment.
	oldSuffix = ".old"
	// CloneDoneFile is a file in a complete copy of an earlier release. It has the path to which the old
	// directory is moved.
	CloneDoneFile = "pgctl.clone"
)

// PrepareCopy creates the empty directories for the new files of a replacement, and those in more.
// This process creates them, because a tool runs as the server's user, who may lack the permission.
func (d *Dir) PrepareCopy(r *Replacement, more []string) error {
	if err := errors.Join(d.DropPartialCopy(), d.user.Claim(r.Swaps[0].Dir)); err != nil {
		return err
	}
	dirs := slices.Clone(more)
	for _, s := range r.Swaps {
		dirs = append(dirs, s.New)
	}
	err := d.notePlaces(dirs)
	for _, dir := range dirs {
		err = errors.Join(err, d.user.MkdirAll(dir))
	}
	return err
}

// MoveWAL moves the WAL of a copy to another directory, which may be on another volume, and links it.
// It does nothing if that directory is "".
func (d *Dir) MoveWAL(copied, to string) error {
	if to == "" {
		return nil
	}
	from := filepath.Join(copied, WALLink)
	err := filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
		target := to + strings.TrimPrefix(path, from)
		if err != nil {
			return err
		}
		if entry.IsDir() {
			return d.user.Mkdir(target)
		}
		return d.user.CopyNew(target, path)
	})
	if err != nil {
		return err
	}
	return errors.Join(disk.SyncTree(to), os.RemoveAll(from), os.Symlink(to, from))
}

// FinishClone completes a replacement of the data directory that a crash has interrupted, also one
// that an earlier release has begun.
func (d *Dir) FinishClone() error {
	if err := d.FinishReplacement(); err != nil {
		return err
	}
	dir := d.RealDir()
	copied := dir + cloneSuffix
	kept, err := os.ReadFile(filepath.Join(dir, CloneDoneFile))
	if disk.Gone(err) {
		if _, err := os.Stat(filepath.Join(copied, CloneDoneFile)); err != nil {
			return disk.IgnoreGone(err)
		}
		if err := exchange(copied, dir); err != nil {
			return err
		}
		kept, err = os.ReadFile(filepath.Join(dir, CloneDoneFile))
	}
	if err != nil {
		return err
	}
	if len(kept) > 0 {
		for _, old := range []string{copied, copied + oldSuffix} {
			if err := disk.IgnoreGone(os.Rename(old, string(kept))); err != nil {
				return err
			}
		}
	}
	err = errors.Join(os.Remove(filepath.Join(dir, CloneDoneFile)), d.SetBroken(false))
	return errors.Join(err, disk.SyncDir(dir), disk.SyncDir(filepath.Dir(dir)))
}

// exchange swaps the names of two directories. If the target is empty or missing, exchange only renames
// the other directory.
func exchange(from, to string) error {
	if syscall.Rename(from, to) == nil { // os.Rename refuses to replace a directory
		return nil
	}
	// A crash between these steps leaves no data directory. FinishClone repairs that.
	aside := from + oldSuffix
	return errors.Join(os.Rename(to, aside), os.Rename(from, to), os.Rename(aside, from))
}
