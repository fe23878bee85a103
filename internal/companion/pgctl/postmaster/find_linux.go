package postmaster

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
)

// worksIn reports whether a process runs a PostgreSQL server program and has dir as its
// working directory. This is true for all processes of a server. It is false for a
// process of another server that got the same process ID.
func worksIn(pid int, dir string) (bool, error) {
	program, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid))
	if err != nil {
		return false, inspectError(pid, dir, err)
	}
	if !isServerProgram(program) {
		return false, nil
	}
	same, err := SameDir(fmt.Sprintf("/proc/%d/cwd", pid), dir)
	return same, inspectError(pid, dir, err)
}

// inspectError returns the error for a process that cannot be inspected. It returns nil if the
// process cannot belong to the server of dir. This is the case if the process has ended, runs
// another program, or belongs to another user than dir.
func inspectError(pid int, dir string, err error) error {
	if err == nil || gone(err) {
		return nil
	}
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	if q, ok, noState := readProc(pid); noState == nil && (!ok || !isServerProgram(q.name)) {
		return nil
	}
	process, noProcess := os.Stat(fmt.Sprintf("/proc/%d", pid))
	data, noData := os.Stat(dir)
	if noProcess != nil || noData != nil {
		return ignoreGone(noData)
	}
	if process.Sys().(*syscall.Stat_t).Uid != data.Sys().(*syscall.Stat_t).Uid {
		return nil
	}
	return fmt.Errorf("process %d may be the server, but this user may not inspect it; run as root or as the server's user: %w", pid, err)
}

// isPostmaster reports whether the process in lock is a running postmaster of dir. The working
// directory of the process must be dir. If its parent works in dir too, the parent is the
// postmaster, and the process is only a backend.
func isPostmaster(lock LockFile, dir string) (bool, error) {
	q, ok, err := readProc(lock.PID)
	if err != nil || !ok || q.Dead() {
		return false, err
	}
	if ours, err := worksIn(q.PID, dir); err != nil || !ours {
		return false, err
	}
	child, err := worksIn(q.Parent, dir)
	return !child, err
}

// CommandLine returns the arguments of a process.
func CommandLine(pid int) ([]string, error) {
	line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil || len(line) == 0 {
		return nil, inspectError(pid, "/", err)
	}
	args := []string{}
	for _, arg := range bytes.Split(bytes.TrimSuffix(line, []byte{0}), []byte{0})[1:] {
		args = append(args, string(arg))
	}
	return args, nil
}

// Stragglers returns the processes that a dead postmaster of dir has left running. A backend
// notices the death late if it is frozen, or busy in the code of an extension.
func Stragglers(dir string) ([]int, error) {
	names, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		return nil, err
	}
	var found []int
	for _, name := range names {
		pid, err := strconv.Atoi(filepath.Base(name))
		if err != nil {
			continue
		}
		ours, err := worksIn(pid, dir)
		if err != nil {
			return nil, err
		}
		q, ok, err := readProc(pid)
		if err != nil {
			return nil, err
		}
		if ours && ok && !q.Dead() {
			found = append(found, pid)
		}
	}
	slices.Sort(found)
	return found, nil
}
