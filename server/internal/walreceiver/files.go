package walreceiver

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/durable"
	"github.com/heliosdb/helios/wal"
)

// temporary is the name of a file that is being made. PostgreSQL removes files with this prefix after a
// crash (RemoveTempXlogFiles in xlog.c).
const temporary = "xlogtemp.helios"

// files writes WAL into a pg_wal directory.
type files struct {
	dir  string
	size wal.SegmentSize

	segment *os.File // the segment that was written last; nil if there is none
	dirty   bool     // segment was written since its last sync
}

// write writes WAL that begins at a position.
func (f *files) write(at wal.Position, data []byte) error {
	for len(data) > 0 {
		if err := f.open(f.size.Name(at.Timeline, at.LSN)); err != nil {
			return err
		}
		offset := uint64(at.LSN) % uint64(f.size)
		n := min(uint64(len(data)), uint64(f.size)-offset)
		f.dirty = true
		if _, err := f.segment.WriteAt(data[:n], int64(offset)); err != nil { //nolint:gosec // less than a segment
			return err
		}
		at.LSN, data = at.LSN+wal.LSN(n), data[n:]
	}
	return nil
}

// open makes the named file the open segment, and creates it if necessary.
func (f *files) open(name string) error {
	path := filepath.Join(f.dir, name)
	if f.segment != nil && f.segment.Name() == path {
		return nil
	}
	if err := f.close(); err != nil {
		return err
	}
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		// A sparse file would not do: the server reuses it, and must not find the disk full then.
		if err = f.create(name, make([]byte, wal.PageSize*128), uint64(f.size)/(wal.PageSize*128)); err == nil {
			file, err = os.OpenFile(path, os.O_WRONLY, 0)
		}
	}
	f.segment = file
	return err
}

// writeHistory stores the history file of a timeline. It fails if the server has another one.
func (f *files) writeHistory(t wal.Timeline, content []byte) error {
	if err := f.create(t.HistoryFile(), content, 1); err != nil {
		return err
	}
	have, err := os.ReadFile(filepath.Join(f.dir, t.HistoryFile()))
	if err == nil && !bytes.Equal(have, content) {
		return fmt.Errorf("%s describes another timeline %s than the primary's", filepath.Join(f.dir, t.HistoryFile()), t)
	}
	return err
}

// create makes a file that consists of several copies of content, unless the file exists.
func (f *files) create(name string, content []byte, copies uint64) error {
	dir, err := os.Stat(f.dir)
	if err != nil {
		return err
	}
	path := filepath.Join(f.dir, temporary)
	disk.RemoveFile(path) //nolint:errcheck // after a crash it may be a second name of a segment; O_EXCL notices a failure
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, dir.Mode().Perm()&0o640)
	if err != nil {
		return err
	}
	defer disk.RemoveFile(path) //nolint:errcheck // the next call tries again
	if owner, ok := dir.Sys().(*syscall.Stat_t); ok && os.Geteuid() == 0 {
		err = file.Chown(int(owner.Uid), int(owner.Gid))
	}
	for ; copies > 0 && err == nil; copies-- {
		_, err = file.Write(content)
	}
	if err = errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	if err := os.Link(path, filepath.Join(f.dir, name)); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return durable.SyncDir(f.dir)
}

// errReplaced means that written WAL is lost. The server checks that a name is free before it gives
// it to a segment, but not in one step (InstallXLogFileSegment in xlog.c).
var errReplaced = errors.New("the server has replaced a segment while it was written")

// sync flushes the open segment.
func (f *files) sync() error {
	if !f.dirty {
		return nil
	}
	f.dirty = false
	ours, err := f.segment.Stat()
	if err != nil {
		return err
	}
	if named, err := os.Stat(f.segment.Name()); err == nil && !os.SameFile(ours, named) {
		return errReplaced
	}
	return f.segment.Sync()
}

// close flushes and closes the open segment.
func (f *files) close() error {
	if f.segment == nil {
		return nil
	}
	err := errors.Join(f.sync(), f.segment.Close())
	f.segment = nil
	return err
}
