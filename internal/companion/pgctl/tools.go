package pgctl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgctl/account"
	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
	"github.com/heliosdb/helios/internal/durable"
	"github.com/heliosdb/helios/internal/wait"
)

// A toolRunner runs the programs that change the files of a server, one at a time.
type toolRunner struct {
	detached bool
	user     account.User
	programs *programs
	data     *datadir.Dir
}

// toolLock is a file in Config.State that is locked while a tool changes the data
// directory. The tool and its children inherit the lock, so it lasts as long as any of
// them runs, even after the end of this process.
const toolLock = "tool.lock"

// ErrToolRuns means that a tool started by an earlier process is still changing the data
// directory.
var ErrToolRuns = errors.New("initdb, pg_basebackup, pg_rewind or a recovery started by an earlier process is still running")

// toolPatience is how long a process waits for the end of a tool that an earlier process has started.
// That tool got a signal when the earlier process ended.
const toolPatience = 10 * time.Second

// tool runs a program that changes the server's files, and returns its standard error.
// The program ends with this process.
func (t *toolRunner) tool(ctx context.Context, program string, args ...string) (said string, err error) {
	return t.runTool(ctx, "", t.programs.ofData().Program(program), nil, args...)
}

// runTool is like tool, for the program at a path and with a password. Its standard input may be nil.
func (t *toolRunner) runTool(ctx context.Context, password, path string, input io.Reader, args ...string) (said string, err error) {
	cmd := t.user.WithPassword(password).Command(ctx, path, args...)
	cmd.Stdin = input
	return t.runCommand(ctx, cmd, func(int) {})
}

// runCommand is like tool, for a command of the server's user. It calls started with the process ID.
func (t *toolRunner) runCommand(ctx context.Context, cmd *exec.Cmd, started func(pid int)) (said string, err error) {
	lock, err := t.lockTools(ctx)
	if err != nil {
		return "", err
	}
	if lock != nil {
		defer lock.Close() //nolint:errcheck // nothing was written to it
		cmd.ExtraFiles = []*os.File{lock}
	}
	_, said, err = postmaster.RunWithParent(ctx, cmd, func(pid int) {
		started(pid)
		if lock != nil {
			_, _ = lock.WriteAt(fmt.Appendf(nil, "%-20d\n", pid), 0) // without this process ID, the next process waits longer
		}
	})
	return said, err
}

// lockTools waits until no tool of an earlier process runs, and takes the lock. For a server that
// is not detached it returns nil: such a server is managed by only one process.
func (t *toolRunner) lockTools(ctx context.Context) (*os.File, error) {
	if !t.detached {
		return nil, nil
	}
	if err := t.data.MakeState(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, toolPatience, fmt.Errorf("waited for %v", toolPatience))
	defer cancel()
	var lock *os.File
	err := wait.Until(ctx, postmaster.PollInterval, func() (free bool, err error) {
		lock, err = durable.Lock(filepath.Join(t.data.State(), toolLock), ErrToolRuns)
		if errors.Is(err, ErrToolRuns) {
			t.endOrphans()
			return false, nil
		}
		return true, err
	})
	if err != nil && ctx.Err() != nil {
		err = errors.Join(ErrToolRuns, err)
	}
	return lock, err
}

// endOrphans kills the children of a tool that has ended with an earlier process. They would not end by
// themselves: the child of pg_basebackup that receives WAL waits for an order of its parent
// (reached_end_position in pg_basebackup.c). The files need no orderly end, because the next attempt
// starts anew. endOrphans does nothing while the tool itself runs.
func (t *toolRunner) endOrphans() {
	text, err := os.ReadFile(filepath.Join(t.data.State(), toolLock))
	if err != nil {
		return
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || pid <= 1 {
		return // an earlier release has written no process ID
	}
	postmaster.EndOrphans(pid)
}

// awaitIdle returns an error if the server runs, and waits until no tool uses its files. The caller has
// locked the field control.
func (i *Instance) awaitIdle(ctx context.Context) error {
	if i.Running() {
		return errRunning
	}
	return i.tools.awaitTools(ctx)
}

// AwaitTools waits until no tool of an earlier process is changing the data directory. It does not
// hold a lock after it returns.
func (i *Instance) AwaitTools(ctx context.Context) error { return i.failed(i.tools.awaitTools(ctx)) }

func (t *toolRunner) awaitTools(ctx context.Context) error {
	if _, err := os.Stat(filepath.Join(t.data.State(), toolLock)); err != nil {
		return disk.IgnoreGone(err) // no tool was ever run
	}
	lock, err := t.lockTools(ctx)
	if err != nil || lock == nil {
		return err
	}
	return lock.Close()
}

// runPlain runs a program in a directory, and returns its standard output. Unlike a tool, it does not inherit
// toolLock: a server that it leaves running would keep the next companion from starting.
func (t *toolRunner) runPlain(ctx context.Context, dir string, input io.Reader, path string, args ...string) (string, error) {
	cmd := t.user.Command(ctx, path, args...)
	cmd.Stdin = input
	if dir != "" {
		cmd.Dir = dir
	}
	printed, _, err := postmaster.RunWithParent(ctx, cmd, func(int) {})
	return printed, err
}
