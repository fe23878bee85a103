package pgctl

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/heliosdb/helios/internal/pgctl/postmaster"
)

// HardStop stops the server by an immediate shutdown. After grace, or when ctx ends, it
// kills all processes of the server, even frozen ones. It does not wait for a concurrent
// Start or Stop. When it returns without an error, no process of the server is left, not
// even a backend of a postmaster that died earlier.
func (i *Instance) HardStop(ctx context.Context, grace time.Duration) error {
	p := i.current()
	if p == nil || !p.Alive() {
		return i.failed(postmaster.EndStragglers(i.cfg.Dir))
	}
	quick, cancel := context.WithTimeoutCause(ctx, grace, errors.New("the immediate shutdown takes too long"))
	defer cancel()
	if err := p.Stop(quick, Immediate.signal()); err != nil {
		err = p.Kill()
		return i.failed(errors.Join(err, postmaster.EndStragglers(i.cfg.Dir)))
	}
	return i.failed(postmaster.EndStragglers(i.cfg.Dir))
}

// cleanUp removes the processes and lock files of a dead server. If the server still runs,
// because this Instance has not adopted it, cleanUp returns an error.
func (i *Instance) cleanUp() error {
	lock, ok, err := postmaster.SettledLockFile(i.cfg.Dir)
	if err != nil || !ok {
		return errors.Join(err, postmaster.EndStragglers(i.cfg.Dir), removeSocketLocks(i.cfg.Dir))
	}
	p, err := postmaster.Find(lock, i.cfg.Dir)
	if err != nil {
		return err
	}
	if p != nil {
		p.Abandon()
		return fmt.Errorf("%w: process %d was started in %s by another program", errRunning, lock.PID, i.cfg.Dir)
	}
	return errors.Join(postmaster.EndStragglers(i.cfg.Dir), removeSocketLocks(i.cfg.Dir), i.replaceLockPIDs(lock))
}

// socketPrefix is the prefix of the names of a server's Unix socket and of its lock file.
const socketPrefix = ".s.PGSQL."

// removeSocketLocks removes lock files of sockets from the data directory of a stopped server. A
// rewind or a copy brings the lock files of the source, or creates empty ones. PostgreSQL refuses
// to start while there are any.
func removeSocketLocks(dir string) error {
	locks, err := filepath.Glob(filepath.Join(dir, socketPrefix+"*.lock"))
	for _, lock := range locks {
		err = errors.Join(err, ignoreGone(os.Remove(lock)))
	}
	return err
}

// replaceLockPIDs handles lock files whose process ID belongs to a process that is no postmaster: a
// zombie, or a program that got the same ID. PostgreSQL would assume that the server still runs,
// and refuse to start. So the function writes the ID of this process into the files. This process
// starts PostgreSQL, and PostgreSQL ignores the ID of its parent (CreateLockFile in miscinit.c).
// PostgreSQL still checks that the shared memory named in the file is not in use.
func (i *Instance) replaceLockPIDs(lock postmaster.LockFile) error {
	if err := syscall.Kill(lock.PID, 0); err != nil {
		return nil //nolint:nilerr // there is no such process, so PostgreSQL ignores the files
	}
	err := i.replaceLockPID(filepath.Join(i.cfg.Dir, "postmaster.pid"), lock.PID)
	if lock.SocketDir != "" {
		socket := filepath.Join(lock.SocketDir, fmt.Sprintf("%s%d.lock", socketPrefix, lock.Port))
		err = errors.Join(err, i.replaceLockPID(socket, lock.PID))
	}
	return err
}

// replaceLockPID replaces pid in a lock file by our process ID.
func (i *Instance) replaceLockPID(path string, pid int) error {
	content, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	first, rest, _ := bytes.Cut(content, []byte("\n"))
	if err != nil || string(first) != strconv.Itoa(pid) {
		return err
	}
	return i.user.WriteFile(path, fmt.Sprintf("%d\n%s", os.Getpid(), rest))
}
