package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// MakeState creates the state directory.
func (d *Dir) MakeState() error { return d.user.Mkdir(d.state) }

// writeState writes a file in the state directory durably.
func (d *Dir) writeState(name, text string) error {
	if err := d.MakeState(); err != nil {
		return err
	}
	return errors.Join(d.user.Replace(filepath.Join(d.state, name), strings.NewReader(text), 0o600, true), disk.SyncDir(d.state))
}

// brokenFile is a file in the state directory. It identifies the data directory that a rewind has begun to
// change.
const brokenFile = "rewinding"

// SetBroken records durably whether the data directory is in an inconsistent state. The
// record applies to this directory, not to one that replaces it.
func (d *Dir) SetBroken(broken bool) error {
	path := filepath.Join(d.state, brokenFile)
	if !broken {
		if err := os.Remove(path); err != nil && !disk.Gone(err) {
			return err
		}
		return disk.SyncDir(d.state)
	}
	identity, err := identityOf(d.path)
	if err != nil {
		return err
	}
	return d.writeState(brokenFile, identity)
}

// IsBroken reports whether SetBroken has recorded the present data directory.
func (d *Dir) IsBroken() bool {
	of, err := os.ReadFile(filepath.Join(d.state, brokenFile))
	if err != nil {
		return false
	}
	identity, err := identityOf(d.path)
	if err != nil {
		return false
	}
	// The number of the device may change with a boot. A record that an earlier release has not flushed may be empty.
	_, inode, _ := strings.Cut(identity, ":")
	_, recorded, complete := strings.Cut(string(of), ":")
	return !complete || recorded == inode
}

// identityOf returns an identifier of a directory. If another directory gets the same name, it has
// another identifier.
func identityOf(dir string) (string, error) {
	info, err := os.Stat(dir)
	if err != nil {
		return "", err
	}
	st := info.Sys().(*syscall.Stat_t)
	return fmt.Sprintf("%d:%d", st.Dev, st.Ino), nil
}
