package postmaster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// Find starts to watch the process whose ID is in the lock file, and returns this process. It
// returns nil if the process is no postmaster of the directory.
func Find(lock LockFile, dir string) (*Process, error) {
	if lock.PID < 0 {
		alone, err := watch(-lock.PID)
		if err != nil || alone == nil {
			return nil, err
		}
		defer alone.Abandon()
		if ours, err := worksIn(-lock.PID, dir); err != nil || !ours {
			return nil, err
		}
		return nil, fmt.Errorf("a server in single-user mode, process %d, is using %s", -lock.PID, dir)
	}
	p, err := watch(lock.PID)
	if err != nil || p == nil {
		return nil, err
	}
	ours, err := isPostmaster(lock, dir)
	if err != nil || !ours || !p.Alive() {
		p.Abandon()
		return nil, err
	}
	return p, nil
}

// isServerProgram reports whether path is a PostgreSQL server program. After an upgrade
// of the package the path ends with " (deleted)".
func isServerProgram(path string) bool {
	name := strings.TrimSuffix(filepath.Base(path), " (deleted)")
	return name == "postgres" || name == "postmaster" || name == "edb-postgres"
}

// SameDir reports whether two paths lead to the same directory.
func SameDir(a, b string) (bool, error) {
	first, err := os.Stat(a)
	if err != nil {
		return false, err
	}
	second, err := os.Stat(b)
	if err != nil {
		return false, err
	}
	return os.SameFile(first, second), nil
}

// EndStragglers kills the remaining processes of a server whose postmaster is dead, and waits until
// they are gone. PostgreSQL refuses to start while they run.
func EndStragglers(dir string) error {
	for deadline := time.Now().Add(SettleTimeout); ; time.Sleep(time.Millisecond) {
		pids, err := Stragglers(dir)
		if err != nil || len(pids) == 0 {
			reapOrphans()
			return err
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("processes %v of a dead postmaster are still running %v after SIGKILL", pids, SettleTimeout)
		}
		for _, pid := range pids {
			err = errors.Join(err, endStraggler(pid, dir))
		}
		if err != nil {
			return err
		}
	}
}

// endStraggler kills a process if it still belongs to the server in dir, and is not a new
// postmaster.
func endStraggler(pid int, dir string) error {
	p, err := watch(pid)
	if err != nil || p == nil {
		return err
	}
	defer p.Abandon()
	if ours, err := worksIn(pid, dir); err != nil || !ours {
		return err
	}
	return p.Signal(syscall.SIGKILL)
}
