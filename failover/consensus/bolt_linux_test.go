package consensus

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/heliosdb/helios/internal/testkit/must"
)

// A page fault that waits for the disk would freeze the companion with the next garbage collection.
func TestTheLogWaitsForTheDiskOnlyInSystemCalls(t *testing.T) {
	dir, err := os.MkdirTemp("/var/tmp", "helios-bolt") //nolint:usetesting // $TMPDIR may be in memory
	must.OK(t, err)
	defer os.RemoveAll(dir)
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	faultsOf := func(name string, use func(b *boltStore) error) int64 {
		b, err := openBolt(filepath.Join(dir, name))
		must.OK(t, err)
		defer b.Close()
		must.OK(t, b.db.Update(func(tx *bbolt.Tx) error { // its pages are new, and not mapped yet
			return tx.Bucket(entriesBucket).Put(number(1), make([]byte, 1<<20))
		}))
		must.OK(t, unix.Fadvise(int(b.file.Fd()), 0, 0, unix.FADV_DONTNEED))
		var before, after unix.Rusage
		must.OK(t, unix.Getrusage(unix.RUSAGE_THREAD, &before))
		must.OK(t, use(b))
		must.OK(t, unix.Getrusage(unix.RUSAGE_THREAD, &after))
		return after.Majflt - before.Majflt
	}
	if faultsOf("control", func(b *boltStore) error {
		return b.db.View(func(tx *bbolt.Tx) error { tx.Bucket(entriesBucket).Cursor().Last(); return nil })
	}) == 0 {
		t.Skip("this file system keeps the file in memory")
	}
	for name, use := range map[string]func(b *boltStore) error{
		"LastIndex": func(b *boltStore) error { _, err := b.LastIndex(); return err },
		"StoreLog":  func(b *boltStore) error { return b.StoreLog(&raft.Log{Index: 3000}) },
	} {
		faultsOf(name+" first", use) // the program itself may not be in memory
		if n := faultsOf(name, use); n != 0 {
			t.Errorf("%s has waited for the disk in %d page faults", name, n)
		}
	}
}
