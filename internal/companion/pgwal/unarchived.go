package pgwal

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
)

// Unarchived is a directory with segments that a former primary has not archived. They are not safe in pg_wal:
// a standby removes files whatever their status is (XLogArchiveCheckDone in xlogarchive.c), and so does pg_rewind.
type Unarchived struct {
	wal  *Dir
	path string
}

// Unarchived returns that directory for the WAL with a system identifier. It may not exist.
func (w *Dir) Unarchived(system uint64) Unarchived {
	return Unarchived{w, filepath.Join(w.ArchiveDir(), fmt.Sprint("unarchived-", system))}
}

// Path returns the path of the directory.
func (u Unarchived) Path() string { return u.path }

// Names returns the sorted names of its entries.
func (u Unarchived) Names() ([]string, error) {
	entries, err := os.ReadDir(u.path)
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, u.wal.failed(disk.IgnoreGone(err))
}

// Save copies a segment from pg_wal durably, unless it was saved before. If the server no longer needs the segment,
// Save tries to move it, because a failing archive may have filled the disk.
func (u Unarchived) Save(name string, needed bool) error {
	w, from, to := u.wal, filepath.Join(u.wal.Path(), name), filepath.Join(u.path, name)
	if disk.Exists(to) {
		return nil
	}
	if err := errors.Join(w.makeArchiveDir(), w.user.Mkdir(u.path)); err != nil {
		return w.failed(err)
	}
	var err error
	if needed || disk.RenameFile(from, to) != nil {
		err = w.user.Install(from, to)
	}
	return w.failed(errors.Join(err, disk.SyncDir(u.path), disk.SyncDir(w.ArchiveDir()), disk.SyncDir(w.data.State())))
}

// Drop removes a segment that the archive has.
func (u Unarchived) Drop(name string) error {
	return u.wal.failed(disk.IgnoreGone(disk.RemoveFile(filepath.Join(u.path, name))))
}

// Archive runs archive_command for a segment. The command finds it under its own name, and with the status ready,
// because programs such as pgBackRest depend on both.
func (u Unarchived) Archive(ctx context.Context, command, name string) error {
	const linked = datadir.InsidePrefix + "unarchived"
	w, link, statuses := u.wal, filepath.Join(u.wal.Path(), linked), filepath.Join(u.path, "archive_status")
	status := filepath.Join(statuses, name+".ready")
	defer disk.RemoveFile(link)   //nolint:errcheck // the next call removes it too
	defer disk.RemoveFile(status) //nolint:errcheck // it means nothing without its segment
	err := errors.Join(disk.IgnoreGone(disk.RemoveFile(link)), os.Symlink(u.path, link), w.user.Mkdir(statuses), w.user.WriteFile(status, ""))
	if err != nil {
		return w.failed(err)
	}
	return w.RunCommand(ctx, command, name, linked+"/"+name)
}
