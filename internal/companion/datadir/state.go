package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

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

// brokenFile is a file in the state directory while a rewind may have changed a part of the data. It has the result
// of systemOf.
const brokenFile = "rewinding"

// SetBroken records durably whether the data directory is in an inconsistent state.
func (d *Dir) SetBroken(broken bool) error {
	if broken {
		return d.writeState(brokenFile, systemOf(d.path))
	}
	if err := disk.IgnoreGone(os.Remove(filepath.Join(d.state, brokenFile))); err != nil {
		return err
	}
	return disk.SyncDir(d.state)
}

// IsBroken reports whether there is a record of SetBroken. Any record counts, unless the data is known to be that of
// another system, such as a restored backup with its new identifier. Devices and inodes prove nothing: they change
// when a volume is attached again or copied.
func (d *Dir) IsBroken() bool {
	record, err := os.ReadFile(filepath.Join(d.state, brokenFile))
	if disk.Gone(err) {
		return false
	}
	now := systemOf(d.path)
	known := now != "" && len(record) == len(now) && strings.HasPrefix(string(record), systemPrefix)
	return !known || string(record) == now
}

const (
	controlFile  = "global/pg_control"
	systemPrefix = "system "
)

// systemOf returns a text for the system identifier of a data directory; "" if it cannot be read. The identifier is
// the first field of ControlFileData (pg_control.h).
func systemOf(dir string) string {
	control, err := os.ReadFile(filepath.Join(dir, controlFile))
	if err != nil || len(control) < 8 {
		return ""
	}
	return fmt.Sprintf("%s%x", systemPrefix, control[:8])
}
