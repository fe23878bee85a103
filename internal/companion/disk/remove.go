package disk

import (
	"io/fs"
	"os"
	"syscall"
)

// RemoveFile removes one file or link that PostgreSQL or helios has made. It refuses a directory.
func RemoveFile(path string) error {
	if err := checkNoDir("remove", path); err != nil {
		return err
	}
	return os.Remove(path)
}

// RenameFile renames one file or link that PostgreSQL or helios has made, and may replace another one. It refuses
// directories.
func RenameFile(from, to string) error {
	if err := checkNoDir("rename", from); err != nil {
		return err
	}
	return os.Rename(from, to)
}

// RemoveEmptyDir removes a directory, unless it has entries.
func RemoveEmptyDir(dir string) error {
	if err := syscall.Rmdir(dir); err != nil {
		return &fs.PathError{Op: "rmdir", Path: dir, Err: err}
	}
	return nil
}

func checkNoDir(op, path string) error {
	if info, err := os.Lstat(path); err == nil && info.IsDir() {
		return &fs.PathError{Op: op, Path: path, Err: syscall.EISDIR}
	}
	return nil
}
