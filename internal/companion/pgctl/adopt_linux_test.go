package pgctl

import (
	"bufio"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestBackendIsNotAdoptedAsPostmaster(t *testing.T) {
	tier.CI(t)
	ctx, i := started(t, newDetached(t, "n1"))
	conn, err := i.Connect(ctx)
	ok(t, err)
	defer conn.Close(ctx)
	backend := postmaster.LockFile{PID: int(conn.PgConn().PID())}
	if p, err := postmaster.Find(backend, i.Dir()); p != nil || err != nil {
		t.Errorf("Find of a backend = %v, %v; want nil", p, err)
	}
}

// startBelowAParentThatDoesNotReap starts the server of i as a child of a shell that is
// stopped.
func startBelowAParentThatDoesNotReap(t *testing.T, i *Instance) {
	t.Helper()
	cmd := exec.Command("sh", "-c", `"$0" -D "$1" >"$1.log" 2>&1 & echo started; exec >&-; kill -STOP $$`, i.Binaries().Program("postgres"), i.Dir())
	i.user.Prepare(cmd)
	out, err := cmd.StdoutPipe()
	ok(t, err)
	ok(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	if line, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatalf("the shell printed %q, %v", line, err)
	}
}

// killToZombie returns a server whose postmaster was killed and is not reaped.
func killToZombie(t *testing.T) *Instance {
	t.Helper()
	ctx, i := initialised(t, newDetached(t, "n1"))
	err := i.Configure(nil)
	ok(t, err)
	startBelowAParentThatDoesNotReap(t, i)
	for found := false; !found; found, err = i.Adopt(ctx) {
		ok(t, errors.Join(err, ctx.Err()))
	}
	ok(t, i.AwaitReady(ctx))
	pid := i.PID()
	ok(t, syscall.Kill(pid, syscall.SIGKILL))
	select {
	case <-i.Done():
	case <-ctx.Done():
		t.Fatal("the end of a postmaster that is not reaped was not detected")
	}
	if tree, err := postmaster.Tree(pid); err != nil || len(tree) == 0 || !tree[0].Dead() {
		t.Fatalf("Tree = %+v, %v; want a zombie", tree, err)
	}
	return i
}

// The lock file of the socket is outside the data directory, and stays when a disk is replaced.
func TestANewDataDirectoryStartsDespiteTheOldLockOfItsSocket(t *testing.T) {
	tier.CI(t)
	ctx, i := testContext(t), killToZombie(t)
	ok(t, i.HardStop(ctx, 0))
	ok(t, os.RemoveAll(i.Dir()))
	initialise(ctx, t, i)
	ok(t, i.Start(ctx))
}

func TestZombieCountsAsEnded(t *testing.T) {
	tier.CI(t)
	ctx, i := testContext(t), killToZombie(t)
	if found, err := i.Adopt(ctx); found || err != nil || i.Running() {
		t.Errorf("Adopt of a zombie = %v, %v; want false", found, err)
	}
	ok(t, i.Start(ctx))
}

// TestACompanionThatIsProcess1ReapsItsServer makes this process a subreaper, which gets
// orphans as children like process 1 of a container.
func TestACompanionThatIsProcess1ReapsItsServer(t *testing.T) {
	tier.CI(t)
	ok(t, unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0))
	t.Cleanup(func() { ok(t, unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)) })
	ctx, i := initialised(t, newDetached(t, "n1"))
	ok(t, i.Configure(nil))
	_, err := i.user.Output(ctx, i.Binaries().Program("pg_ctl"), "start", "-w", "-s", "-D", i.Dir(), "-l", i.Log())
	ok(t, err)
	adopt(ctx, t, i)
	tree, err := postmaster.Tree(i.PID())
	ok(t, err)
	if tree[0].Parent != os.Getpid() {
		t.Fatalf("the parent of the postmaster is %d, want this process", tree[0].Parent)
	}
	ok(t, syscall.Kill(i.PID(), syscall.SIGKILL))
	<-i.Done()
	ok(t, i.HardStop(ctx, 0))
	for _, q := range tree {
		for there := true; there; {
			after, err := postmaster.Tree(q.PID)
			if err != nil || ctx.Err() != nil {
				t.Fatalf("process %d is left as %+v, %v", q.PID, after, err)
			}
			ok(t, i.HardStop(ctx, 0)) // reaps processes that were still ending at the last call
			there = len(after) > 0
		}
	}
}

func TestHardStopEndsAFrozenServer(t *testing.T) {
	tier.CI(t)
	ctx, i := started(t, newDetached(t, "n1"))
	ok(t, i.Freeze())
	begin := time.Now()
	ok(t, i.HardStop(ctx, 50*time.Millisecond))
	t.Logf("HardStop of a frozen server took %v", time.Since(begin))
	if left, err := postmaster.Stragglers(i.Dir()); err != nil || len(left) > 0 || i.Running() {
		t.Errorf("after HardStop: processes %v, %v; want none", left, err)
	}
	ok(t, i.HardStop(ctx, 0))
	ok(t, i.Start(ctx))
}

func TestStartKillsBackendsOfADeadPostmaster(t *testing.T) {
	tier.CI(t)
	ctx, i := started(t, newDetached(t, "n1"))
	tree, err := postmaster.Tree(i.PID())
	ok(t, err)
	for _, q := range tree[1:] {
		_ = syscall.Kill(q.PID, syscall.SIGSTOP) // a short-lived process may have ended since
	}
	ok(t, syscall.Kill(i.PID(), syscall.SIGKILL))
	<-i.Done()
	if left, err := postmaster.Stragglers(i.Dir()); err != nil || len(left) == 0 {
		t.Fatalf("stragglers = %v, %v; want frozen backends", left, err)
	}
	ok(t, i.Start(ctx))
	other := adopted(ctx, t, i)
	if other.PID() == tree[0].PID {
		t.Error("the new postmaster has the process ID of the old one")
	}
}

func TestServerStartsDespiteAnEmptyLockFile(t *testing.T) {
	tier.CI(t)
	ctx, i := initialised(t, newDetached(t, "n1"))
	ok(t, WriteFile(filepath.Join(i.Dir(), "postmaster.pid"), ""))
	if found, err := i.Adopt(ctx); found || err != nil {
		t.Errorf("Adopt = %v, %v; want false", found, err)
	}
	ok(t, i.Start(ctx))
}
