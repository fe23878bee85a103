package pgctl

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestTheSharedMemoryOfAKilledServerIsFreed(t *testing.T) {
	tier.CI(t)
	ctx := testContext(t)
	i := newInstance(t, "killed")
	initialise(ctx, t, i)
	ok(t, i.Configure(map[string]string{"dynamic_shared_memory_type": "posix"}))
	ok(t, i.Start(ctx))
	lock, found, err := postmaster.ReadLockFile(i.Dir())
	ok(t, err)
	if !found || lock.Segment == (postmaster.LockFile{}).Segment {
		t.Fatalf("postmaster.pid names no segment: %+v", lock)
	}
	files := dynamicFiles(t, i.PID())
	exists := func() bool {
		t.Helper()
		var found unix.SysvShmDesc
		_, err := unix.SysvShmCtl(lock.Segment.ID, unix.IPC_STAT, &found)
		if err != nil && !errors.Is(err, unix.EINVAL) {
			t.Fatal(err)
		}
		return err == nil
	}
	ok(t, FreeSharedMemory(i.Dir()))
	if !exists() {
		t.Error("the segment of a running server was removed")
	}
	ok(t, i.Kill())
	if !exists() || len(files) == 0 {
		t.Fatal("the killed server has left no shared memory: this test checks nothing")
	}
	ok(t, i.Remove())
	if exists() {
		t.Error("the System V segment of the killed server remains")
	}
	for _, file := range files {
		if _, err := os.Stat(file); !disk.Gone(err) {
			t.Errorf("%s of the killed server remains: %v", file, err)
		}
	}
}

// dynamicFiles returns the files of dynamic shared memory that a process has mapped.
func dynamicFiles(t *testing.T, pid int) (files []string) {
	t.Helper()
	prefix := filepath.Join(memoryDir, "PostgreSQL.")
	maps, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid))
	ok(t, err)
	for line := range strings.Lines(string(maps)) {
		if at := strings.Index(line, prefix); at >= 0 {
			files = append(files, strings.TrimSpace(line[at:]))
		}
	}
	return files
}
