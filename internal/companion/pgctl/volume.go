package pgctl

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// The data directory, pg_wal and each tablespace may be the root of a volume. Such a directory cannot
// be renamed, and a directory beside it is on another file system.

// insidePrefix begins the names of this package's directories inside a directory of the server. Base
// backups leave such names out (sendDir in basebackup.c).
const insidePrefix = "pgsql_tmp."

// lostFound is the directory that mkfs creates in the root of a file system, for root only.
const lostFound = "lost+found"

// nearby returns the path for a new directory on the same volume as dir: beside dir if that is
// possible, and otherwise inside it.
func nearby(dir, name string) string {
	if hasRoomBeside(dir) || !exists(dir) {
		return dir + "." + name
	}
	return filepath.Join(dir, insidePrefix+name)
}

// hasRoomBeside reports whether this process can create a directory beside dir, on the same volume.
func hasRoomBeside(dir string) bool { return isWritable(filepath.Dir(dir)) && !isMountPoint(dir) }

// isWritable reports whether this process may create files in a directory.
func isWritable(dir string) bool { return unix.Access(dir, unix.W_OK|unix.X_OK) == nil }

// isMountPoint reports whether something is mounted on dir. A bind mount has the device of its parent,
// but Linux refuses a rename between two mounts before it looks for the file (do_renameat2 in namei.c).
func isMountPoint(dir string) bool {
	here, err := os.Lstat(dir)
	above, aboveErr := os.Stat(filepath.Dir(dir))
	if err != nil || aboveErr != nil || !here.IsDir() {
		return false
	}
	const none = insidePrefix + "no such file"
	return deviceOf(here) != deviceOf(above) ||
		errors.Is(syscall.Rename(filepath.Join(dir, none), filepath.Join(filepath.Dir(dir), none)), syscall.EXDEV)
}

func deviceOf(info fs.FileInfo) string { return fmt.Sprint(info.Sys().(*syscall.Stat_t).Dev) }

// isBelow reports whether path is dir or is inside it.
func isBelow(path, dir string) bool { return strings.HasPrefix(path+"/", dir+"/") }

// entries returns the names in a directory, without lost+found and without the directories that nearby
// has put there. A missing directory has none.
func entries(dir string) ([]string, error) {
	all, err := os.ReadDir(dir)
	var names []string
	for _, e := range all {
		if e.Name() != lostFound && (!e.IsDir() || !strings.HasPrefix(e.Name(), insidePrefix)) {
			names = append(names, e.Name())
		}
	}
	return names, ignoreGone(err)
}

// isEmpty reports whether a directory is missing or has no entries.
func isEmpty(dir string) (bool, error) {
	names, err := entries(dir)
	return err == nil && len(names) == 0, err
}

// contents returns the entries of a data directory that make it a used one. An empty pg_wal does not
// count, because it may be a volume or a link to one. Neither do the files that this package writes.
func contents(dir string) ([]string, error) {
	names, err := entries(dir)
	return slices.DeleteFunc(names, func(name string) bool {
		if name == walLink {
			empty, _ := isEmpty(filepath.Join(dir, name)) // false after an error
			return empty
		}
		return name == settingsFile || name == gateFile || name == "standby.signal"
	}), err
}

// CheckUnused returns an error if the data directory, which has no PG_VERSION, contains files. It
// accepts the remains of a server that [Instance.Tidy] has seen there.
func (i *Instance) CheckUnused() error {
	if exists(filepath.Join(i.cfg.State, linksFile)) {
		return nil
	}
	return i.failed(checkEmpty(i.cfg.Dir))
}

// checkEmpty returns an error if a directory without a server contains files.
func checkEmpty(dir string) error {
	names, err := contents(dir)
	if err != nil || len(names) == 0 {
		return err
	}
	return fmt.Errorf("%s contains no server, but other files, such as %q; empty it, or use another directory", dir, names[0])
}

// clearLostFound removes an empty lost+found that the server may not read, because base backups and
// pg_rewind fail at such a directory. fsck creates it again when needed. If it contains files, it gets a
// name that base backups leave out.
func clearLostFound(dir string) error {
	path := filepath.Join(dir, lostFound)
	if !errors.Is(unix.Access(path, unix.R_OK|unix.X_OK), fs.ErrPermission) || !isWritable(dir) || syscall.Rmdir(path) == nil {
		return nil
	}
	return os.Rename(path, filepath.Join(dir, insidePrefix+lostFound+"-"+stamp()))
}

// freeSpace returns the bytes that the server may still write to the volume of path, and an identifier
// of the volume. The bytes are negative if the file system may compress, so that more fits than is free.
func freeSpace(path string) (free int64, volume string, err error) {
	for !exists(path) && path != filepath.Dir(path) {
		path = filepath.Dir(path)
	}
	info, err := os.Stat(path)
	if err != nil {
		return 0, "", err
	}
	var st unix.Statfs_t
	if err := unix.Statfs(path, &st); err != nil {
		return 0, "", fmt.Errorf("statfs %s: %w", path, err)
	}
	const btrfs, zfs = 0x9123683e, 0x2fc12fc1
	if kind := uint32(st.Type); kind == btrfs || kind == zfs || st.Blocks == 0 { // the type depends on the system
		return -1, deviceOf(info), nil
	}
	return int64(st.Bavail) * int64(st.Bsize), deviceOf(info), nil //nolint:unconvert // the type depends on the system
}
