package diskwatch

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// A volume is the disk of one directory. It is safe for concurrent use, and only run waits for the disk.
type volume struct {
	flush   func() error  // writes and flushes a small file
	written func() uint64 // changes when the device completes a write; 0 if that is not known
	request chan struct{} // holds one element when a test is to begin

	mu   sync.Mutex
	last test
}

// A test is the state of the newest test of a volume.
type test struct {
	began   time.Duration
	running bool
	err     error
}

func newVolume(dir string) *volume {
	return &volume{
		flush:   func() error { return flushFile(dir) },
		written: func() uint64 { return sectorsWritten(dir) },
		request: make(chan struct{}, 1),
	}
}

// retest returns the state of the last test, and begins the next one unless that still runs.
func (v *volume) retest(now time.Duration) test {
	v.mu.Lock()
	defer v.mu.Unlock()
	last := v.last
	if !last.running {
		v.last = test{began: now, running: true}
		v.request <- struct{}{}
	}
	return last
}

// run carries out the tests until ctx ends.
func (v *volume) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-v.request:
		}
		err := v.flush()
		v.mu.Lock()
		v.last.running, v.last.err = false, err
		v.mu.Unlock()
	}
}

// testFile has a name that base backups and pg_rewind leave out (PG_TEMP_FILE_PREFIX in basebackup.c and filemap.c).
const testFile = "pgsql_tmp.helios.disk_test"

// flushFile creates a small file in dir, flushes it, and removes it.
func flushFile(dir string) error {
	path := filepath.Join(dir, testFile)
	if err := disk.IgnoreGone(disk.RemoveFile(path)); err != nil { // a crash has left it
		return err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = file.WriteString("helios tests this disk\n")
	return errors.Join(err, file.Sync(), file.Close(), disk.RemoveFile(path))
}
