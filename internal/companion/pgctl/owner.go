package pgctl

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgctl/account"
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
	owner, err := account.OwnerOf(dir)
	if err != nil {
		return err
	}
	if err := prepareParent(owner, filepath.Dir(dir), dir); err != nil {
		return err
	}
	if err := takeUnused(owner, dir); err != nil {
		return fmt.Errorf("pgctl: %s cannot be given to the user of PostgreSQL: %w", dir, err)
	}
	for _, state := range states {
		if err := errors.Join(os.MkdirAll(state, 0o700), owner.TakeTree(state)); err != nil {
			return fmt.Errorf("pgctl: %s cannot be given to the user of PostgreSQL: %w", state, err)
		}
	}
	if err := errors.Join(disk.IgnoreGone(owner.TakeTree(dir+stateSuffix)), owner.TakeFile(dir+".log")); err != nil {
		return fmt.Errorf("pgctl: files beside %s cannot be given to the user of PostgreSQL: %w", dir, err)
	}
	return owner.Become()
}

// BecomeOwnerOf changes this process from root to the owner of a companion's directory. It
// has no effect if the directory belongs to root.
func BecomeOwnerOf(dir string) error {
	info, err := os.Stat(dir)
	if err != nil || os.Geteuid() != 0 || info.Sys().(*syscall.Stat_t).Uid == 0 {
		return err
	}
	owner, err := account.OwnerOf(dir)
	if err != nil {
		return err
	}
	return owner.Become()
}

// prepareParent makes sure that the server's user can create files beside the data directory dir.
// That is necessary only if dir does not exist.
func prepareParent(a account.User, parent, dir string) error {
	info, err := os.Stat(parent)
	if err != nil {
		return err
	}
	if a.MayWrite(info) {
		return nil
	}
	if empty, err := datadir.IsEmpty(parent); err != nil || empty {
		return errors.Join(err, os.Lchown(parent, a.UID, a.GID))
	}
	if disk.Exists(dir) {
		return nil
	}
	return fmt.Errorf("pgctl: the user of PostgreSQL cannot create files in %s; use another directory, or run: chown %d %s", parent, a.UID, parent)
}

// takeUnused makes the account the owner of an empty data directory of root, such as a new volume, and
// of the empty directories in it. It follows no link inside dir.
func takeUnused(a account.User, dir string) error {
	if names, err := datadir.Contents(dir); err != nil || len(names) > 0 {
		return err
	}
	var err error
	for _, name := range []string{filepath.Join(datadir.WALLink, datadir.LostFound), datadir.WALLink, datadir.LostFound, "."} {
		path := filepath.Join(disk.Resolved(dir), name)
		if all, _ := os.ReadDir(path); disk.Resolved(path) == path && (filepath.Base(name) != datadir.LostFound || len(all) == 0) {
			err = errors.Join(err, a.TakeFile(path))
		}
	}
	return err
}
