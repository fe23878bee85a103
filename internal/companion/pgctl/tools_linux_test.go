package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// pidIn waits for a file that contains a process ID, and returns it.
func pidIn(ctx context.Context, t *testing.T, path string) int {
	t.Helper()
	var pid int
	waitFor(ctx, t, "a process writes its ID to "+path, func() bool {
		text, err := os.ReadFile(path)
		if err != nil {
			return false
		}
		pid, err = strconv.Atoi(strings.TrimSpace(string(text)))
		return err == nil
	})
	return pid
}

// waitFor waits for a condition.
func waitFor(ctx context.Context, t *testing.T, what string, done func() bool) {
	t.Helper()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for !done() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatalf("condition %q not met: %v", what, context.Cause(ctx))
		}
	}
}

// isGone reports whether a process has ended.
func isGone(t *testing.T, pid int) bool {
	t.Helper()
	tree, err := postmaster.Tree(pid)
	ok(t, err)
	return len(tree) == 0 || tree[0].Dead()
}

// makeSlowTool creates a directory with slowTool as initdb.
func makeSlowTool(t *testing.T) string {
	t.Helper()
	dir, err := MakeTempDir("pgctl-tool")
	ok(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	ok(t, os.WriteFile(filepath.Join(dir, "initdb"), []byte(slowTool), 0o755))
	return dir
}

// A companion is killed while it creates a data directory. The tool ends with it, but a
// child of the tool does not. The next companion ends that child before it uses the directory.
func TestToolAndItsChildrenEndBeforeTheNextProcessContinues(t *testing.T) {
	tier.CI(t)
	ctx := testContext(t)
	dir := makeSlowTool(t)
	parent := exec.CommandContext(ctx, os.Args[0])
	parent.Env = append(os.Environ(), toolParent+"="+dir)
	parent.Stderr = os.Stderr
	ok(t, parent.Start())
	data := filepath.Join(dir, "data")
	tool, child := pidIn(ctx, t, data+".tool"), pidIn(ctx, t, data+".child")
	t.Cleanup(func() { _ = syscall.Kill(child, syscall.SIGKILL) })

	i, err := slowInstance(dir)
	ok(t, err)
	pidIn(ctx, t, filepath.Join(i.cfg.State, toolLock)) // on a busy machine, the tool is faster than its parent

	ok(t, parent.Process.Kill())
	_ = parent.Wait() // it was killed
	waitFor(ctx, t, "the tool is gone", func() bool { return isGone(t, tool) })
	if isGone(t, child) {
		t.Fatal("the tool's child has ended too, so the test proves nothing")
	}
	ok(t, i.AwaitTools(ctx))
	if !isGone(t, child) {
		t.Error("AwaitTools returned while the tool's child was running")
	}
}

// While a tool of another process runs, nothing may use the data directory.
func TestToolBlocksOtherProcesses(t *testing.T) {
	tier.CI(t)
	ctx := testContext(t)
	dir := makeSlowTool(t)
	parent := exec.CommandContext(ctx, os.Args[0])
	parent.Env = append(os.Environ(), toolParent+"="+dir)
	ok(t, parent.Start())
	child := pidIn(ctx, t, filepath.Join(dir, "data.child"))
	t.Cleanup(func() {
		_ = parent.Process.Kill()
		_ = parent.Wait() // it was killed
		_ = syscall.Kill(child, syscall.SIGKILL)
	})
	i, err := slowInstance(dir)
	ok(t, err)
	for name, begin := range map[string]func(context.Context) error{
		"Init": i.Init, "Start": i.Start, "AwaitTools": i.AwaitTools,
		"Rejoin": func(ctx context.Context) error { _, err := i.Rejoin(ctx, RejoinOptions{}); return err },
	} {
		short, cancel := context.WithTimeoutCause(ctx, 50*time.Millisecond, fmt.Errorf("%s has had 50ms", name))
		if err := begin(short); !errors.Is(err, ErrToolRuns) {
			t.Errorf("%s while a tool is running: %v, want %v", name, err, ErrToolRuns)
		}
		cancel()
	}
	if isGone(t, child) {
		t.Error("the tool's child was killed while the tool was running")
	}
}

// When a tool is interrupted, its children end with it before the caller continues,
// because the caller may remove the directory or start again.
func TestInterruptedToolLeavesNoChild(t *testing.T) {
	tier.CI(t)
	ctx := testContext(t)
	dir := makeSlowTool(t)
	i, err := slowInstance(dir)
	ok(t, err)
	interrupted := errors.New("interrupted")
	short, interrupt := context.WithCancelCause(ctx)
	ended := make(chan error, 1)
	go func() { ended <- i.Init(short) }()
	data := filepath.Join(dir, "data")
	tool, child := pidIn(ctx, t, data+".tool"), pidIn(ctx, t, data+".child")
	interrupt(interrupted)
	if err := <-ended; !errors.Is(err, interrupted) {
		t.Errorf("Init = %v, want %v", err, interrupted)
	}
	if !isGone(t, tool) || !isGone(t, child) {
		_ = syscall.Kill(child, syscall.SIGKILL)
		t.Error("the tool or its child is still running after the interrupt")
	}
}
