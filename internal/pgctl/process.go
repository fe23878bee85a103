package pgctl

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"
)

// settleTimeout is the time in which signalled processes must stop. Only a process in an
// uninterruptible system call takes that long.
const settleTimeout = 5 * time.Second

// process is a postmaster that this process watches.
type process struct {
	pid          int
	handle       signaller
	done         chan struct{} // closed when the process has ended
	stopWatching func()        // stops watching, not the process; nil for a process that ends with this one
	running      sync.WaitGroup
}

// signaller sends signals to one process. It never signals another process that has got the same
// process ID.
type signaller interface{ Signal(sig os.Signal) error }

// waited is read-locked while a goroutine waits for a child of this process. It is locked while
// reapOrphans reaps other children.
var waited sync.RWMutex

// startProcess starts cmd and waits for its end in the background. The thread that starts cmd must
// live as long as cmd: when this thread ends, the kernel sends the signal of Pdeathsig to cmd, even
// if this process continues.
func startProcess(cmd *exec.Cmd) (*process, error) {
	p := &process{done: make(chan struct{})}
	started := make(chan error, 1)
	p.running.Go(func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		defer close(p.done)
		waited.RLock()
		defer waited.RUnlock()
		err := cmd.Start()
		if err == nil {
			p.handle, p.pid = cmd.Process, cmd.Process.Pid
		}
		started <- err
		if err == nil {
			_ = cmd.Wait() // only the end matters
		}
	})
	return p, <-started
}

// startDetached starts cmd as a process that outlives this one. It is watched like a server that
// [Instance.Adopt] has found.
func startDetached(cmd *exec.Cmd) (*process, error) {
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	// Only we can reap the process, so its ID stays valid until watch has started.
	p, err := watch(cmd.Process.Pid)
	if err != nil || p == nil {
		err = errors.Join(err, cmd.Process.Kill(), ignoreExit(cmd.Wait()))
		return nil, cmp.Or(err, errStopped)
	}
	return p, cmd.Process.Release()
}

// ignoreExit returns nil if err only reports an exit status.
func ignoreExit(err error) error {
	if _, exited := errors.AsType[*exec.ExitError](err); exited {
		return nil
	}
	return err
}

// alive reports whether the process has not ended yet.
func (p *process) alive() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// signal sends sig to the process, not to its children. A process that has ended is no
// error.
func (p *process) signal(sig os.Signal) error {
	if err := p.handle.Signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return nil
}

// freeze stops the process and all its descendants. It repeats this until all are
// stopped, because a process may fork before it stops.
func (p *process) freeze() (tree []proc, err error) {
	still, err := settle(100*time.Microsecond, func() (still bool, err error) {
		if tree, err = processTree(p.pid); err != nil {
			return false, err
		}
		still = true
		for _, q := range tree {
			if q.runs() {
				still = still && q.awaitsStoppedChild(tree)
				if err := sendSignal(q.pid, syscall.SIGSTOP); err != nil {
					return false, err
				}
			}
		}
		return still, nil
	})
	switch {
	case err != nil:
		return nil, err
	case !still:
		return tree, fmt.Errorf("pgctl: processes of postmaster %d are still running %v after SIGSTOP", p.pid, settleTimeout)
	}
	return tree, nil
}

// settle calls the function done at the given interval until it returns true or an error, for at
// most settleTimeout. After that time, settle calls it once more, because the whole machine may have
// been suspended.
func settle(every time.Duration, done func() (bool, error)) (settled bool, err error) {
	for deadline := time.Now().Add(settleTimeout); ; time.Sleep(every) {
		late := time.Now().After(deadline)
		if settled, err = done(); settled || err != nil || late {
			return settled, err
		}
	}
}

// thaw continues all processes that freeze has stopped.
func (p *process) thaw() error {
	tree, err := processTree(p.pid)
	if err != nil {
		return err
	}
	for _, q := range tree {
		err = errors.Join(err, sendSignal(q.pid, syscall.SIGCONT))
	}
	return err
}

// killTree kills the process and all its descendants at the same moment. All are dead
// when it returns.
func (p *process) killTree() error {
	if !p.alive() {
		return nil
	}
	tree, err := p.freeze()
	for _, q := range tree {
		if q.pid != p.pid {
			err = errors.Join(err, sendSignal(q.pid, syscall.SIGKILL))
		}
	}
	// While their parent is stopped, the dead children are not reaped, so their process
	// IDs are not reused.
	err = errors.Join(err, p.awaitOrphans(), p.signal(syscall.SIGKILL))
	p.running.Wait()
	for _, q := range tree {
		reap(q.pid)
	}
	return err
}

// reap removes a dead process from the process table if it is a child of ours. Orphans become
// children of this process if it is process 1 of a container, or a subreaper.
func reap(pid int) { _, _ = syscall.Wait4(pid, nil, syscall.WNOHANG, nil) }

// awaitOrphans waits until no descendant of the process is alive.
func (p *process) awaitOrphans() error {
	gone, err := settle(100*time.Microsecond, func() (bool, error) {
		tree, err := processTree(p.pid)
		return err == nil && !anyAlive(tree, p.pid), err
	})
	if err == nil && !gone {
		err = fmt.Errorf("pgctl: children of postmaster %d are still running %v after SIGKILL", p.pid, settleTimeout)
	}
	return err
}

// anyAlive reports whether tree contains a running process besides the one with the ID root.
func anyAlive(tree []proc, root int) bool {
	for _, q := range tree {
		if q.pid != root && !q.dead() {
			return true
		}
	}
	return false
}

// sendSignal sends a signal. A process that has ended is no error.
func sendSignal(pid int, sig syscall.Signal) error {
	if err := syscall.Kill(pid, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("pgctl: %v to process %d: %w", sig, pid, err)
	}
	return nil
}

// proc is the state of one process in the kernel.
type proc struct {
	pid, parent int
	state       byte   // as in the output of ps: R, S, D, T, Z, …
	name        string // of the program, at most 15 bytes; name and start are set only on Linux
	start       uint64 // in ticks since the start of the machine
}

func (q proc) runs() bool { return !q.dead() && q.state != 'T' && q.state != 't' }
func (q proc) dead() bool { return q.state == 'Z' || q.state == 'X' }

// awaitsStoppedChild reports whether the process cannot stop because a child has stopped before its
// exec. The archiver starts archive_command with system(3), whose caller sleeps until then, and handles
// no signal (vfork(2)).
func (q proc) awaitsStoppedChild(tree []proc) bool {
	return q.state == 'D' && slices.ContainsFunc(tree, func(c proc) bool { return c.parent == q.pid && c.state == 'T' })
}
