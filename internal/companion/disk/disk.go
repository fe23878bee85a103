package disk

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/heliosdb/helios/internal/durable"
)

// Exists reports whether path leads to a file.
func Exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// HasEntry reports whether dir may have an entry with that name. A link that leads nowhere counts.
func HasEntry(dir, name string) bool {
	_, err := os.Lstat(filepath.Join(dir, name))
	return !Gone(err)
}

// Gone reports whether an error means that a file does not exist.
func Gone(err error) bool { return errors.Is(err, fs.ErrNotExist) }

// IgnoreGone returns nil if err means that a file does not exist.
func IgnoreGone(err error) error {
	if Gone(err) {
		return nil
	}
	return err
}

// Resolved returns a path with its links resolved, or the path itself if that fails.
func Resolved(path string) string {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		return target
	}
	return path
}

// IsBelow reports whether path is dir or is inside it.
func IsBelow(path, dir string) bool { return strings.HasPrefix(path+"/", dir+"/") }

// IsWritable reports whether this process may create files in a directory.
func IsWritable(dir string) bool { return unix.Access(dir, unix.W_OK|unix.X_OK) == nil }

// SyncDir flushes the entries of a directory to disk. A directory that is gone is no error.
func SyncDir(dir string) error {
	return IgnoreGone(durable.SyncDir(dir))
}

// SyncFiles flushes files of a directory to disk.
func SyncFiles(dir string, names ...string) (err error) {
	for _, name := range names {
		err = errors.Join(err, SyncDir(filepath.Join(dir, name)))
	}
	return err
}

// SyncTree flushes all files below a directory to disk. A program of the operator may not have done so.
func SyncTree(dir string) error {
	return filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || (!entry.IsDir() && !entry.Type().IsRegular()) {
			return err
		}
		return SyncDir(path)
	})
}
