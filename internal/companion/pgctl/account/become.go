package account

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"slices"
	"strconv"
	"syscall"
)

// Become changes the user of this process for good.
func (a User) Become() error {
	groups := []int{a.GID}
	for _, g := range a.groups {
		groups = append(groups, int(g))
	}
	if err := errors.Join(syscall.Setgroups(groups), syscall.Setgid(a.GID), syscall.Setuid(a.UID), permitInspection()); err != nil {
		return fmt.Errorf("pgctl: cannot change to the user with ID %d: %w", a.UID, err)
	}
	home := "/"
	if u, err := user.LookupId(strconv.Itoa(a.UID)); err == nil {
		home = u.HomeDir
	}
	return os.Setenv("HOME", home) // libpq fails if it may not look for certificates there
}

// MayWrite reports whether the mode of a directory lets the account create files there.
func (a User) MayWrite(dir fs.FileInfo) bool {
	of := dir.Sys().(*syscall.Stat_t)
	mode := dir.Mode().Perm()
	switch {
	case int(of.Uid) == a.UID:
		return mode&0o200 != 0
	case int(of.Gid) == a.GID, slices.Contains(a.groups, of.Gid):
		return mode&0o020 != 0
	default:
		return mode&0o002 != 0
	}
}

// TakeTree makes the account the owner of root's files in dir. It follows no links out of
// dir.
func (a User) TakeTree(dir string) error {
	if info, err := os.Lstat(dir); err != nil || !info.IsDir() {
		return err // the operator has made a link, and is responsible for its target
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // only read
	var found []string
	err = fs.WalkDir(root.FS(), ".", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && (entry.IsDir() || entry.Type().IsRegular()) {
			found = append(found, path)
		}
		return err
	})
	// Change each directory after its content, so that only root can change the content until then.
	for n := len(found) - 1; n >= 0 && err == nil; n-- {
		f, openErr := root.OpenFile(found[n], os.O_RDONLY|syscall.O_NONBLOCK, 0)
		if openErr != nil {
			return openErr
		}
		err = errors.Join(a.take(f), f.Close())
	}
	return err
}

// TakeFile makes the account the owner of a file of root, if there is one.
func (a User) TakeFile(path string) error {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		if errors.Is(err, syscall.ELOOP) || errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}
	return errors.Join(a.take(f), f.Close())
}

// take makes the account the owner of an open file of root. It skips a file with several hard
// links, because one of them may be outside the account's directories.
func (a User) take(f *os.File) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	of := info.Sys().(*syscall.Stat_t)
	if of.Uid != 0 || (!info.IsDir() && of.Nlink > 1) {
		return nil
	}
	return f.Chown(a.UID, a.GID)
}
