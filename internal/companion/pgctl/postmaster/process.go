package postmaster

import (
	"cmp"
	"context"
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

// SettleTimeout is the time in which signalled processes must stop. Only a process in an
// uninterruptible system call takes that long.
const SettleTimeout = 5 * time.Second

// ErrStopped means that the postmaster has ended, or was never started.
var ErrStopped = errors.New("is not running")

// A Process is a postmaster that this process watches. It is safe for concurrent use.
type Process struct {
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

// Start starts cmd and waits for its end in the background. The thread that starts cmd must
// live as long as cmd: when this thread ends, the kernel sends sig to cmd, even
// if this process continues.
func Start(cmd *exec.Cmd, sig syscall.Signal) (*Process, error) {
	dieWithParent(cmd.SysProcAttr, sig)
	p := &Process{done: make(chan struct{})}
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

// StartDetached starts cmd as a process that outlives this one. It is watched like a server that
// [Find] has found.
func StartDetached(cmd *exec.Cmd) (*Process, error) {
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	// Only we can reap the process, so its ID stays valid until watch has started.
	p, err := watch(cmd.Process.Pid)
	if err != nil || p == nil {
		err = errors.Join(err, cmd.Process.Kill(), ignoreExit(cmd.Wait()))
		return nil, cmp.Or(err, ErrStopped)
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

// Alive reports whether the process has not ended yet.
func (p *Process) Alive() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// Signal sends sig to the process, not to its children. A process that has ended is no
// error.
func (p *Process) Signal(sig os.Signal) error {
	if err := p.handle.Signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return nil
}

// Freeze stops the process and all its descendants. It repeats this until all are
// stopped, because a process may fork before it stops.
func (p *Process) Freeze() error {
	_, err := p.freeze()
	return err
}

func (p *Process) freeze() (tree []Stat, err error) {
	still, err := settle(100*time.Microsecond, func() (still bool, err error) {
		if tree, err = Tree(p.pid); err != nil {
			return false, err
		}
		still = true
		for _, q := range tree {
			if q.Runs() {
				still = still && q.awaitsStoppedChild(tree)
				if err := sendSignal(q.PID, syscall.SIGSTOP); err != nil {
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
		return tree, fmt.Errorf("pgctl: processes of postmaster %d are still running %v after SIGSTOP", p.pid, SettleTimeout)
	}
	return tree, nil
}

// settle calls the function done at the given interval until it returns true or an error, for at
// most SettleTimeout. After that time, settle calls it once more, because the whole machine may have
// been suspended.
func settle(every time.Duration, done func() (bool, error)) (settled bool, err error) {
	for deadline := time.Now().Add(SettleTimeout); ; time.Sleep(every) {
		late := time.Now().After(deadline)
		if settled, err = done(); settled || err != nil || late {
			return settled, err
		}
	}
}

// Thaw continues all processes that Freeze has stopped.
func (p *Process) Thaw() error {
	tree, err := Tree(p.pid)
	if err != nil {
		return err
	}
	for _, q := range tree {
		err = errors.Join(err, sendSignal(q.PID, syscall.SIGCONT))
	}
	return err
}

// Kill kills the process and all its descendants at the same moment. All are dead
// when it returns.
func (p *Process) Kill() error {
	if !p.Alive() {
		return nil
	}
	tree, err := p.freeze()
	for _, q := range tree {
		if q.PID != p.pid {
			err = errors.Join(err, sendSignal(q.PID, syscall.SIGKILL))
		}
	}
	// While their parent is stopped, the dead children are not reaped, so their process
	// IDs are not reused.
	err = errors.Join(err, p.awaitOrphans(), p.Signal(syscall.SIGKILL))
	p.running.Wait()
	for _, q := range tree {
		reap(q.PID)
	}
	return err
}

// reap removes a dead process from the process table if it is a child of ours. Orphans become
// children of this process if it is process 1 of a container, or a subreaper.
func reap(pid int) { _, _ = syscall.Wait4(pid, nil, syscall.WNOHANG, nil) }

// awaitOrphans waits until no descendant of the process is alive.
func (p *Process) awaitOrphans() error {
	gone, err := settle(100*time.Microsecond, func() (bool, error) {
		tree, err := Tree(p.pid)
		return err == nil && !anyAlive(tree, p.pid), err
	})
	if err == nil && !gone {
		err = fmt.Errorf("pgctl: children of postmaster %d are still running %v after SIGKILL", p.pid, SettleTimeout)
	}
	return err
}

// anyAlive reports whether tree contains a running process besides the one with the ID root.
func anyAlive(tree []Stat, root int) bool {
	for _, q := range tree {
		if q.PID != root && !q.Dead() {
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

// Stat is the state of one process in the kernel.
type Stat struct {
	PID, Parent int
	state       byte   // as in the output of ps: R, S, D, T, Z, …
	name        string // of the program, at most 15 bytes; name and start are set only on Linux
	start       uint64 // in ticks since the start of the machine
}

// Runs reports whether the process is neither stopped nor dead.
func (q Stat) Runs() bool { return !q.Dead() && q.state != 'T' && q.state != 't' }

// Dead reports whether the process has ended, but is not reaped.
func (q Stat) Dead() bool { return q.state == 'Z' || q.state == 'X' }

// awaitsStoppedChild reports whether the process cannot stop because a child has stopped before its
// exec. The archiver starts archive_command with system(3), whose caller sleeps until then, and handles
// no signal (vfork(2)).
func (q Stat) awaitsStoppedChild(tree []Stat) bool {
	return q.state == 'D' && slices.ContainsFunc(tree, func(c Stat) bool { return c.Parent == q.PID && c.state == 'T' })
}

// Abandon stops watching the process and leaves it running.
func (p *Process) Abandon() {
	if p.stopWatching != nil {
		p.stopWatching()
		p.running.Wait()
	}
}

// Stop sends sig to the process, and waits for its end.
func (p *Process) Stop(ctx context.Context, sig syscall.Signal) error {
	if err := p.Signal(sig); err != nil {
		return err
	}
	select {
	case <-p.done:
		p.running.Wait()
		return nil
	case <-ctx.Done():
		return fmt.Errorf("still stopping: %w", context.Cause(ctx))
	}
}

// PID returns the process ID. It may belong to another process after the end of this one.
func (p *Process) PID() int { return p.pid }

// Done returns a channel that is closed when the process has ended.
func (p *Process) Done() <-chan struct{} { return p.done }

// Detached reports whether the process can outlive this one.
func (p *Process) Detached() bool { return p.stopWatching != nil }

// SignalChildren sends sig to the chosen children of the process.
func (p *Process) SignalChildren(sig syscall.Signal, chosen func(pid int) bool) error {
	tree, err := Tree(p.pid)
	for _, q := range tree {
		if q.Parent == p.pid && chosen(q.PID) {
			err = errors.Join(err, sendSignal(q.PID, sig))
		}
	}
	return err
}
