package walarchive

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// notes are the files in [pgwal.Dir.ArchiveDir]: the list of gaps, and copies of WAL files that
// the archive has refused. An operator removes them when the matter is settled.
type notes struct{ pg *pgctl.Instance }

// gapsFile lists the gaps in the archive, one in each line.
const gapsFile = "missing"

func (n notes) path(name string) string { return filepath.Join(n.pg.WAL().ArchiveDir(), name) }

func ignoreGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// gaps returns the gaps in the archive.
func (n notes) gaps() ([]string, error) {
	text, err := os.ReadFile(n.path(gapsFile))
	return strings.Fields(string(text)), ignoreGone(err)
}

// setGaps replaces the list of gaps.
func (n notes) setGaps(gaps []string) error {
	switch now, err := n.gaps(); {
	case err == nil && slices.Equal(now, gaps):
		return nil
	case len(gaps) == 0:
		return ignoreGone(disk.RemoveFile(n.path(gapsFile)))
	}
	return n.pg.WAL().WriteArchiveDir(gapsFile, strings.NewReader(strings.Join(gaps, "\n")+"\n"))
}

// addGap adds a gap to the list.
func (n notes) addGap(gap string) error {
	gaps, err := n.gaps()
	if err != nil || slices.Contains(gaps, gap) {
		return err
	}
	return n.setGaps(append(gaps, gap))
}

// copies returns the names of the copied WAL files.
func (n notes) copies() ([]string, error) {
	entries, err := os.ReadDir(n.pg.WAL().ArchiveDir())
	var names []string
	for _, e := range entries {
		if isWAL(e.Name()) {
			names = append(names, e.Name())
		}
	}
	return names, ignoreGone(err)
}

// keepCopy copies a file from pg_wal.
func (n notes) keepCopy(name string) error {
	f, err := os.Open(filepath.Join(n.pg.WAL().Path(), name))
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // only read
	return n.pg.WAL().WriteArchiveDir(name, f)
}

// dropCopy removes the copy of a file that is known to be archived.
func (n notes) dropCopy(name string) error { return ignoreGone(disk.RemoveFile(n.path(name))) }
