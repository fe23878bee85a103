package companion_test

import (
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// A loopDisk is an ext4 file system on a loop device, which a test has made.
type loopDisk struct {
	t   *testing.T
	dir string
}

// removeLoopDisk is the script of a process that outlives the test. When its input ends, it thaws and removes the file system
// at $1. So no process stays blocked if the test is killed.
const removeLoopDisk = `cat >/dev/null; mountpoint -q "$1" && { fsfreeze --unfreeze "$1"; umount --lazy "$1"; }; rmdir "$1"`

// newLoopDisk makes a file system whose image is in the given directory; "" is the one for temporary files. The test is skipped
// if it may not do that.
func newLoopDisk(t *testing.T, imageDir string) *loopDisk {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("a disk that hangs needs root")
	}
	dir, err := os.MkdirTemp("", "helios-loop-") //nolint:usetesting // the remover owns it
	pgtest.OK(t, err)
	remover := exec.Command("sh", "-c", removeLoopDisk, "sh", dir) // it must outlive the test
	remover.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	input, err := remover.StdinPipe()
	pgtest.OK(t, err)
	pgtest.OK(t, remover.Start())
	t.Cleanup(func() {
		input.Close()
		pgtest.OK(t, remover.Wait())
	})
	image, err := os.CreateTemp(imageDir, "helios-image-")
	pgtest.OK(t, err)
	defer os.Remove(image.Name()) // the loop device keeps it open until the file system is gone
	defer image.Close()
	pgtest.OK(t, image.Truncate(16<<30))
	for _, command := range [][]string{
		{"mkfs.ext4", "-q", "-J", "size=16", "-E", "lazy_itable_init=1,nodiscard", image.Name()},
		{"mount", "-o", "loop,noinit_itable", image.Name(), dir},
	} {
		if said, err := exec.CommandContext(t.Context(), command[0], command[1:]...).CombinedOutput(); err != nil {
			t.Skipf("a disk that hangs needs a loop device and e2fsprogs: %s: %v: %s", command[0], err, said)
		}
	}
	pgtest.OK(t, os.Chmod(dir, 0o777))
	return &loopDisk{t, dir}
}

// freeze makes each write to the file system wait, until thaw is called or the test ends. No signal ends that wait.
func (d *loopDisk) freeze() {
	d.t.Helper()
	// Cleanups run in reverse order, so this one comes before that of the cluster, which waits for its processes.
	d.t.Cleanup(func() { _ = d.fsfreeze("--unfreeze") }) // it fails if the file system is not frozen
	pgtest.OK(d.t, d.fsfreeze("--freeze"))
}

func (d *loopDisk) thaw() {
	d.t.Helper()
	pgtest.OK(d.t, d.fsfreeze("--unfreeze"))
}

func (d *loopDisk) fsfreeze(action string) error {
	return exec.Command("fsfreeze", action, d.dir).Run() // a thaw must not be cancelled
}
