package pgctl

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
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
// because this Instance has not adopted it, cleanUp returns an error. sockets is the
// unix_socket_directories of the next server.
func (i *Instance) cleanUp(sockets string) error {
	lock, ok, err := postmaster.SettledLockFile(i.cfg.Dir)
	if ok {
		p, err := postmaster.Find(lock, i.cfg.Dir)
		if err != nil {
			return err
		}
		if p != nil {
			p.Abandon()
			return fmt.Errorf("%w: process %d was started in %s by another program", errRunning, lock.PID, i.cfg.Dir)
		}
	}
	return errors.Join(err, postmaster.EndStragglers(i.cfg.Dir), removeSocketLocks(i.cfg.Dir), i.replaceLockPIDs(lock, sockets))
}

// removeSocketLocks removes lock files of sockets from the data directory of a stopped server. A
// rewind or a copy brings the lock files of the source, or creates empty ones. PostgreSQL refuses
// to start while there are any.
func removeSocketLocks(dir string) error {
	locks, err := filepath.Glob(filepath.Join(dir, datadir.SocketPrefix+"*.lock"))
	for _, lock := range locks {
		err = errors.Join(err, disk.IgnoreGone(disk.RemoveFile(lock)))
	}
	return err
}

// replaceLockPIDs handles lock files whose process ID belongs to a process that is no server: a
// zombie, or a program that got the same ID. PostgreSQL would assume that the server still runs,
// and refuse to start. So the function writes the ID of this process into the files. This process
// starts PostgreSQL, and PostgreSQL ignores the ID of its parent (CreateLockFile in miscinit.c).
// PostgreSQL still checks that the shared memory named in the file is not in use.
//
// The lock file of a socket outlives a data directory that is replaced. So it is also looked for in the
// configured directories, and belongs to this server if it names the data directory.
func (i *Instance) replaceLockPIDs(last postmaster.LockFile, sockets string) error {
	err := i.replaceLockPID(filepath.Join(i.cfg.Dir, "postmaster.pid"), func(postmaster.LockFile) bool { return true })
	ours := func(l postmaster.LockFile) bool { return l.PID == last.PID || l.Names(i.cfg.Dir) }
	for _, dir := range append(strings.Split(sockets, ","), last.SocketDir) {
		dir = strings.Trim(dir, ` "`)
		if !filepath.IsAbs(dir) {
			continue
		}
		entries, _ := os.ReadDir(dir) // PostgreSQL reports a directory that it cannot use
		for _, e := range entries {
			if strings.HasPrefix(e.Name(), datadir.SocketPrefix) && strings.HasSuffix(e.Name(), ".lock") {
				err = errors.Join(err, i.replaceLockPID(filepath.Join(dir, e.Name()), ours))
			}
		}
	}
	return err
}

// replaceLockPID writes our process ID into a lock file of this server, if its process exists.
func (i *Instance) replaceLockPID(path string, ours func(postmaster.LockFile) bool) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil //nolint:nilerr // missing, or the file of another user's server
	}
	lock, err := postmaster.ParseLockFile(content)
	pid := max(lock.PID, -lock.PID) // a server in single-user mode writes its ID with a minus sign
	if err != nil || !ours(lock) || syscall.Kill(pid, 0) != nil {
		return nil //nolint:nilerr // PostgreSQL ignores the file, or reports it
	}
	_, rest, _ := bytes.Cut(content, []byte("\n"))
	return i.user.WriteFile(path, fmt.Sprintf("%d\n%s", os.Getpid(), rest))
}
