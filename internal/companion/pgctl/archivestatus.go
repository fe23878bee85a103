package pgctl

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
	"syscall"
)

// A WALFile is the state of a file in pg_wal. The flags Ready and Done come from the files in
// pg_wal/archive_status (xlogarchive.c).
type WALFile struct {
	Exists bool
	Ready  bool // the archiver is to archive it
	Done   bool // it is archived, or a standby has received it
}

// WALDir returns the path of pg_wal.
func (i *Instance) WALDir() string { return filepath.Join(i.cfg.Dir, "pg_wal") }

func (i *Instance) statusFile(name, suffix string) string {
	return filepath.Join(i.WALDir(), "archive_status", name+suffix)
}

// WALFiles returns the files in pg_wal by name. A file that the archiver finishes during the call
// may appear as neither Ready nor Done.
func (i *Instance) WALFiles() (map[string]WALFile, error) {
	statuses, err := os.ReadDir(filepath.Join(i.WALDir(), "archive_status"))
	if err != nil {
		return nil, i.failed(err)
	}
	entries, err := os.ReadDir(i.WALDir())
	if err != nil {
		return nil, i.failed(err)
	}
	marked := make(map[string]bool, len(statuses))
	for _, e := range statuses {
		marked[e.Name()] = true
	}
	files := make(map[string]WALFile, len(entries))
	for _, e := range entries {
		if name := e.Name(); !e.IsDir() {
			ready := marked[name+".ready"]
			files[name] = WALFile{Exists: true, Ready: ready, Done: marked[name+".done"] && !ready}
		}
	}
	return files, nil
}

// HasUnarchived reports whether a file in pg_wal is marked as ready.
func (i *Instance) HasUnarchived() bool {
	files, _ := i.WALFiles() // without pg_wal there is nothing to archive
	for _, f := range files {
		if f.Ready {
			return true
		}
	}
	return false
}

// MarkReady gives a file in pg_wal to the archiver, even if it is marked as done.
func (i *Instance) MarkReady(name string) error {
	err := os.Rename(i.statusFile(name, ".done"), i.statusFile(name, ".ready"))
	if gone(err) {
		return i.MarkUnmarked(name, true)
	}
	return i.failed(err)
}

// MarkUnmarked marks a file in pg_wal as ready or as done, unless it has a mark.
func (i *Instance) MarkUnmarked(name string, ready bool) error {
	// The archiver renames .ready to .done, so this order finds one of them.
	if exists(i.statusFile(name, ".ready")) || exists(i.statusFile(name, ".done")) {
		return nil
	}
	suffix := ".done"
	if ready {
		suffix = ".ready"
	}
	return i.failed(i.user.Replace(i.statusFile(name, suffix), strings.NewReader(""), i.walMode(), false))
}

// Withhold takes a file away from the archiver by marking it as done. It returns false if the file
// was not marked as ready, for example because the archiver has just finished it.
func (i *Instance) Withhold(name string) (bool, error) {
	err := os.Rename(i.statusFile(name, ".ready"), i.statusFile(name, ".done"))
	return err == nil, i.failed(ignoreGone(err))
}

// walMode returns the permissions of files in pg_wal. The group may read them if it may read the
// data directory.
func (i *Instance) walMode() fs.FileMode {
	if info, err := os.Stat(i.cfg.Dir); err == nil && info.Mode().Perm()&0o040 != 0 {
		return 0o640
	}
	return 0o600
}

// AddWAL puts a finished WAL file of another server into pg_wal, and marks it as done.
func (i *Instance) AddWAL(name string, content io.Reader) error {
	if err := i.MarkUnmarked(name, false); err != nil {
		return err
	}
	return i.failed(i.user.Replace(filepath.Join(i.WALDir(), name), content, i.walMode(), true))
}

// WakeArchiver makes the archiver with that process ID look for files at once. By itself it looks
// once a minute, and when the server finishes a segment (pgarch_MainLoop in pgarch.c).
func (i *Instance) WakeArchiver(pid int) error {
	return i.signalChildren(syscall.SIGUSR1, func(child int) bool { return child == pid })
}

// EndHelpers asks the remaining processes of a server that has written its shutdown checkpoint to
// end. The archiver finishes the file that it is archiving, and begins no other
// (pgarch_ArchiverCopyLoop in pgarch.c).
func (i *Instance) EndHelpers() error {
	return i.signalChildren(syscall.SIGTERM, func(int) bool { return true })
}

// signalChildren sends a signal to the chosen children of the postmaster, if it runs.
func (i *Instance) signalChildren(sig syscall.Signal, chosen func(pid int) bool) error {
	p := i.current()
	if p == nil || !p.Alive() {
		return nil
	}
	return i.failed(p.SignalChildren(sig, chosen))
}

// ArchiveDir returns the directory for notes about the archive and for copies of WAL files. It is
// outside the data directory, and may not exist.
func (i *Instance) ArchiveDir() string { return filepath.Join(i.cfg.State, "archive") }

// WriteArchiveDir writes a file in [Instance.ArchiveDir] durably.
func (i *Instance) WriteArchiveDir(name string, content io.Reader) error {
	if err := i.makeArchiveDir(); err != nil {
		return i.failed(err)
	}
	dir := i.ArchiveDir()
	return i.failed(errors.Join(i.user.Replace(filepath.Join(dir, name), content, 0o600, true), syncDir(dir), syncDir(i.cfg.State)))
}

func (i *Instance) makeArchiveDir() error {
	if err := i.makeState(); err != nil {
		return err
	}
	return i.user.Mkdir(i.ArchiveDir())
}

// InArchive reports whether restore_command returns the same content as a file in pg_wal has. The
// result is false if the command fails.
func (i *Instance) InArchive(ctx context.Context, restoreCommand, name string) (bool, error) {
	const restored = insidePrefix + "restored"
	path := filepath.Join(i.WALDir(), restored)
	if err := ignoreGone(os.Remove(path)); err != nil {
		return false, i.failed(err)
	}
	defer os.Remove(path) //nolint:errcheck // the next call removes it too
	if err := i.runWALCommand(ctx, restoreCommand, name, restored); err != nil || !exists(path) {
		return false, nil // that is how the command says that the file is missing
	}
	theirs, err := checksum(path)
	if err != nil {
		return false, i.failed(err)
	}
	ours, err := checksum(filepath.Join(i.WALDir(), name))
	return err == nil && bytes.Equal(ours, theirs), i.failed(err)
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
