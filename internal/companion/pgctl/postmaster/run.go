package postmaster

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/heliosdb/helios/internal/wait"
)

// RunWithParent runs a program that gets a signal when this process ends, if the system supports
// that. The kernel sends the signal when the thread that started the program ends. So the thread is
// locked until the program ends. The function started gets the process ID.
func RunWithParent(ctx context.Context, cmd *exec.Cmd, started func(pid int)) (printed, said string, err error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	dieWithParent(cmd.SysProcAttr, syscall.SIGTERM) // initdb then removes its files
	return runStarted(ctx, cmd, started)
}

// Run runs cmd. If ctx ends, it also waits for the end of the processes that cmd
// has started.
func Run(ctx context.Context, cmd *exec.Cmd) (printed, said string, err error) {
	return runStarted(ctx, cmd, func(int) {})
}

// runStarted is like Run, and calls the function started with the process ID.
func runStarted(ctx context.Context, cmd *exec.Cmd, started func(pid int)) (printed, said string, err error) {
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, io.MultiWriter(&stderr, cmp.Or(cmd.Stderr, io.Discard))
	waited.RLock()
	if err = cmd.Start(); err == nil {
		started(cmd.Process.Pid)
		err = cmd.Wait()
	}
	waited.RUnlock()
	said = strings.TrimSpace(stderr.String())
	if ctx.Err() != nil {
		if cmd.Process != nil {
			awaitGroup(cmd.Process.Pid)
		}
		return "", said, context.Cause(ctx)
	}
	if err != nil {
		return stdout.String(), said, fmt.Errorf("%s: %w: %s", filepath.Base(cmd.Path), err, said)
	}
	return stdout.String(), said, nil
}

// awaitGroup kills the remaining processes of a group whose leader has ended, and waits
// until they are gone. They have then closed all their files.
func awaitGroup(leader int) {
	for deadline := time.Now().Add(SettleTimeout); syscall.Kill(-leader, syscall.SIGKILL) == nil && time.Now().Before(deadline); {
		reap(-leader) // they may have become children of this process
		time.Sleep(PollInterval)
	}
}

// ReapAsInit reaps orphans until ctx ends, if this is the first process of a container. Shells that run
// restore_command leave some at each call. A child counts as an orphan if no goroutine has reaped it for a while.
func ReapAsInit(ctx context.Context) error {
	if os.Getpid() != 1 {
		return nil
	}
	var dead []Stat
	return wait.Every(ctx, 2*time.Second, func() { dead = reapSeen(dead) })
}

// reapSeen reaps the children that were dead before, and returns all that are dead now.
func reapSeen(before []Stat) []Stat {
	dead := deadChildren()
	for _, q := range dead {
		if slices.Contains(before, q) {
			reap(q.PID)
		}
	}
	return dead
}

// EndOrphans kills the process group of a tool that has ended. It does nothing while the tool runs.
func EndOrphans(pid int) {
	if tree, err := Tree(pid); err != nil || (len(tree) > 0 && !tree[0].Dead()) {
		return
	}
	_ = syscall.Kill(-pid, syscall.SIGKILL) // each tool has a process group of its own
}
