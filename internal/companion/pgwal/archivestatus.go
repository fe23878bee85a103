package pgwal

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
)

// A File is the state of a file in pg_wal. The flags Ready and Done come from the files in
// pg_wal/archive_status (xlogarchive.c).
type File struct {
	Exists bool
	Ready  bool // the archiver is to archive it
	Done   bool // it is archived, or a standby has received it
}

// Path returns the path of pg_wal.
func (w *Dir) Path() string { return filepath.Join(w.data.Path(), "pg_wal") }

func (w *Dir) statusFile(name, suffix string) string {
	return filepath.Join(w.Path(), "archive_status", name+suffix)
}

// Files returns the files in pg_wal by name. A file that the archiver finishes during the call
// may appear as neither Ready nor Done.
func (w *Dir) Files() (map[string]File, error) {
	statuses, err := os.ReadDir(filepath.Join(w.Path(), "archive_status"))
	if err != nil {
		return nil, w.failed(err)
	}
	entries, err := os.ReadDir(w.Path())
	if err != nil {
		return nil, w.failed(err)
	}
	present := make(map[string]bool, len(statuses))
	for _, e := range statuses {
		present[e.Name()] = true
	}
	files := make(map[string]File, len(entries))
	for _, e := range entries {
		if name := e.Name(); !e.IsDir() {
			ready := present[name+".ready"]
			files[name] = File{Exists: true, Ready: ready, Done: present[name+".done"] && !ready}
		}
	}
	return files, nil
}

// HasUnarchived reports whether a file in pg_wal has the status ready.
func (w *Dir) HasUnarchived() bool { return datadir.HasUnarchived(w.data.Path()) }

// SetReady gives a file in pg_wal to the archiver, even if its status is done.
func (w *Dir) SetReady(name string) error {
	err := disk.RenameFile(w.statusFile(name, ".done"), w.statusFile(name, ".ready"))
	if disk.Gone(err) {
		return w.SetFirstStatus(name, true)
	}
	return w.failed(err)
}

// SetFirstStatus gives a file in pg_wal the status ready or done, unless it has one.
func (w *Dir) SetFirstStatus(name string, ready bool) error {
	// The archiver renames .ready to .done, so this order finds one of them.
	if disk.Exists(w.statusFile(name, ".ready")) || disk.Exists(w.statusFile(name, ".done")) {
		return nil
	}
	suffix := ".done"
	if ready {
		suffix = ".ready"
	}
	return w.failed(w.user.Replace(w.statusFile(name, suffix), strings.NewReader(""), w.walMode(), false))
}

// Withhold takes a file away from the archiver by giving it the status done. It returns false if the file
// was not ready, for example because the archiver has just finished it.
func (w *Dir) Withhold(name string) (bool, error) {
	err := disk.RenameFile(w.statusFile(name, ".ready"), w.statusFile(name, ".done"))
	return err == nil, w.failed(disk.IgnoreGone(err))
}

// walMode returns the permissions of files in pg_wal. The group may read them if it may read the
// data directory.
func (w *Dir) walMode() fs.FileMode {
	if info, err := os.Stat(w.data.Path()); err == nil && info.Mode().Perm()&0o040 != 0 {
		return 0o640
	}
	return 0o600
}

// Add puts a finished WAL file of another server into pg_wal, with the status done.
func (w *Dir) Add(name string, content io.Reader) error {
	if err := w.SetFirstStatus(name, false); err != nil {
		return err
	}
	return w.failed(w.user.Replace(filepath.Join(w.Path(), name), content, w.walMode(), true))
}

// ArchiveDir returns the directory for notes about the archive and for copies of WAL files. It is
// outside the data directory, and may not exist.
func (w *Dir) ArchiveDir() string { return filepath.Join(w.data.State(), "archive") }

// WriteArchiveDir writes a file in [Dir.ArchiveDir] durably.
func (w *Dir) WriteArchiveDir(name string, content io.Reader) error {
	if err := w.makeArchiveDir(); err != nil {
		return w.failed(err)
	}
	dir := w.ArchiveDir()
	return w.failed(errors.Join(w.user.Replace(filepath.Join(dir, name), content, 0o600, true), disk.SyncDir(dir), disk.SyncDir(w.data.State())))
}

func (w *Dir) makeArchiveDir() error {
	if err := w.data.MakeState(); err != nil {
		return err
	}
	return w.user.Mkdir(w.ArchiveDir())
}

// InArchive reports whether restore_command returns the same content as a file in pg_wal has. The
// result is false if the command fails.
func (w *Dir) InArchive(ctx context.Context, restoreCommand, name string) (bool, error) {
	const restored = datadir.InsidePrefix + "restored"
	path := filepath.Join(w.Path(), restored)
	if err := disk.IgnoreGone(disk.RemoveFile(path)); err != nil {
		return false, w.failed(err)
	}
	defer disk.RemoveFile(path) //nolint:errcheck // the next call removes it too
	if err := w.RunCommand(ctx, restoreCommand, name, restored); err != nil || !disk.Exists(path) {
		return false, nil // that is how the command says that the file is missing
	}
	theirs, err := checksum(path)
	if err != nil {
		return false, w.failed(err)
	}
	ours, err := checksum(filepath.Join(w.Path(), name))
	return err == nil && bytes.Equal(ours, theirs), w.failed(err)
}

func checksum(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // only read
	sum := sha256.New()
	_, err = io.Copy(sum, f)
	return sum.Sum(nil), err
}
