package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// conversionFile is the file in the state directory that exists while pg_upgrade may have left something.
const conversionFile = "upgrading"

// A Conversion is the content of conversionFile.
type Conversion struct {
	From int      `json:"from"`
	To   int      `json:"to"`
	Opts string   `json:"opts"` // content of OptsFile, which pg_upgrade overwrites when it starts the old server
	Dirs []string `json:"dirs"` // for the new files; the first one is the data directory
}

// BeginConversion chooses the directories for the new files of r, and writes conversionFile.
func (d *Dir) BeginConversion(r *Replacement, major int) (Conversion, error) {
	opts, err := os.ReadFile(filepath.Join(d.path, OptsFile))
	c := Conversion{From: Major(d.path), To: major, Opts: string(opts)}
	for n, s := range r.Swaps {
		// DropPartialCopy must not remove these directories, because a server of pg_upgrade may run there.
		r.Swaps[n].New = nearby(s.Dir, "upgrading-"+stamp())
		c.Dirs = append(c.Dirs, r.Swaps[n].New)
	}
	text, failed := json.Marshal(c)
	if err := errors.Join(disk.IgnoreGone(err), failed); err != nil {
		return c, err
	}
	return c, d.writeState(conversionFile, string(text))
}

// ReadConversion returns what [Dir.BeginConversion] has stored. found is false after an error.
func (d *Dir) ReadConversion() (c Conversion, found bool, err error) {
	path := filepath.Join(d.state, conversionFile)
	text, err := os.ReadFile(path)
	if err != nil {
		return c, false, disk.IgnoreGone(err)
	}
	if json.Unmarshal(text, &c) != nil || len(c.Dirs) == 0 {
		return c, false, fmt.Errorf("%s is damaged; remove it, and the directories named upgrading beside the data directory", path)
	}
	return c, true, nil
}

// RestoreOpts gives OptsFile the content that it had before pg_upgrade.
func (d *Dir) RestoreOpts(c Conversion) error {
	return d.user.Replace(filepath.Join(d.path, OptsFile), strings.NewReader(c.Opts), 0o600, true)
}

// DropConversion deletes the files of pg_upgrade that have not replaced the old ones, and conversionFile.
func (d *Dir) DropConversion(c Conversion) error {
	if Major(d.path) == c.From {
		if err := errors.Join(d.RestoreOpts(c), dropVersion(d.path, c.To)); err != nil {
			return err
		}
	}
	if err := removeAll(c.Dirs); err != nil {
		return err
	}
	return errors.Join(os.Remove(filepath.Join(d.state, conversionFile)), disk.SyncDir(d.state))
}
