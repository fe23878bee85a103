package pgctl

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
)

// BecomeOwner changes this process from root to the user of the server in dir. The server's user is
// the owner of dir, or the user postgres if dir does not exist or belongs to root. To continue as
// root would be less safe: the server's user could make links in its directories, and root would
// follow them. A process that does not run as root keeps its user.
//
// Before the change, BecomeOwner creates the directories in states. It makes the server's user the
// owner of the server's log, and of files that an earlier process of root has left in these
// directories. Call BecomeOwner before the first [New], [MakeDir] or [WriteFile], and before there
// are other goroutines that need root.
func BecomeOwner(dir string, states ...string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	owner, err := rootsUser(dir)
	if err != nil {
		return err
	}
	if err := owner.prepareParent(filepath.Dir(dir), dir); err != nil {
		return err
	}
	if err := owner.takeUnused(dir); err != nil {
		return fmt.Errorf("pgctl: %s cannot be given to the user of PostgreSQL: %w", dir, err)
	}
	for _, state := range states {
		if err := errors.Join(os.MkdirAll(state, 0o700), owner.takeTree(state)); err != nil {
			return fmt.Errorf("pgctl: %s cannot be given to the user of PostgreSQL: %w", state, err)
		}
	}
	if err := errors.Join(ignoreGone(owner.takeTree(dir+stateSuffix)), owner.takeFile(dir+".log")); err != nil {
		return fmt.Errorf("pgctl: files beside %s cannot be given to the user of PostgreSQL: %w", dir, err)
	}
	return owner.become()
}

// BecomeOwnerOf changes this process from root to the owner of a companion's directory. It
// has no effect if the directory belongs to root.
func BecomeOwnerOf(dir string) error {
	info, err := os.Stat(dir)
	if err != nil || os.Geteuid() != 0 || info.Sys().(*syscall.Stat_t).Uid == 0 {
		return err
	}
	owner, err := rootsUser(dir)
	if err != nil {
		return err
	}
	return owner.become()
}

// become changes the user of this process for good.
func (a account) become() error {
	groups := []int{a.gid}
	for _, g := range a.groups {
		groups = append(groups, int(g))
	}
	if err := errors.Join(syscall.Setgroups(groups), syscall.Setgid(a.gid), syscall.Setuid(a.uid), permitInspection()); err != nil {
		return fmt.Errorf("pgctl: cannot change to the user with ID %d: %w", a.uid, err)
	}
	home := "/"
	if u, err := user.LookupId(strconv.Itoa(a.uid)); err == nil {
		home = u.HomeDir
	}
	return os.Setenv("HOME", home) // libpq fails if it may not look for certificates there
}

// prepareParent makes sure that the server's user can create files beside the data directory dir.
// That is necessary only if dir does not exist.
func (a account) prepareParent(parent, dir string) error {
	info, err := os.Stat(parent)
	if err != nil {
		return err
	}
	if a.mayWrite(info) {
		return nil
	}
	if empty, err := isEmpty(parent); err != nil || empty {
		return errors.Join(err, os.Lchown(parent, a.uid, a.gid))
	}
	if exists(dir) {
		return nil
	}
	return fmt.Errorf("pgctl: the user of PostgreSQL cannot create files in %s; use another directory, or run: chown %d %s", parent, a.uid, parent)
}

// takeUnused makes the account the owner of an empty data directory of root, such as a new volume, and
// of the empty directories in it. It follows no link inside dir.
func (a account) takeUnused(dir string) error {
	if names, err := contents(dir); err != nil || len(names) > 0 {
		return err
	}
	var err error
	for _, name := range []string{filepath.Join(walLink, lostFound), walLink, lostFound, "."} {
		path := filepath.Join(resolved(dir), name)
		if all, _ := os.ReadDir(path); resolved(path) == path && (filepath.Base(name) != lostFound || len(all) == 0) {
			err = errors.Join(err, a.takeFile(path))
		}
	}
	return err
}

// mayWrite reports whether the mode of a directory lets the account create files there.
func (a account) mayWrite(dir fs.FileInfo) bool {
	of := dir.Sys().(*syscall.Stat_t)
	mode := dir.Mode().Perm()
	switch {
	case int(of.Uid) == a.uid:
		return mode&0o200 != 0
	case int(of.Gid) == a.gid, slices.Contains(a.groups, of.Gid):
		return mode&0o020 != 0
	default:
		return mode&0o002 != 0
	}
}

// takeTree makes the account the owner of root's files in dir. It follows no links out of
// dir.
func (a account) takeTree(dir string) error {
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

// takeFile makes the account the owner of a file of root, if there is one.
func (a account) takeFile(path string) error {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		if errors.Is(err, syscall.ELOOP) {
			return nil
		}
		return ignoreGone(err)
	}
	return errors.Join(a.take(f), f.Close())
}

// take makes the account the owner of an open file of root. It skips a file with several hard
// links, because one of them may be outside the account's directories.
func (a account) take(f *os.File) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	of := info.Sys().(*syscall.Stat_t)
	if of.Uid != 0 || !info.IsDir() && of.Nlink > 1 {
		return nil
	}
	return f.Chown(a.uid, a.gid)
}
