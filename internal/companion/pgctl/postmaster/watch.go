package postmaster

import (
	"errors"
	"os"
	"syscall"
	"time"
)

// PollInterval is the polling interval for processes whose end the kernel cannot report.
const PollInterval = 5 * time.Millisecond

// byPID signals a process by its ID. It is used if the system has no handles for processes.
type byPID struct {
	pid  int
	same func() bool // reports whether the ID still belongs to the same process
}

// Signal implements signaller.
func (n byPID) Signal(sig os.Signal) error {
	if !n.same() {
		return os.ErrProcessDone
	}
	err := syscall.Kill(n.pid, sig.(syscall.Signal))
	if errors.Is(err, syscall.ESRCH) {
		return os.ErrProcessDone
	}
	return err
}

// watchByPolling watches a process by polling. The function same reports whether the process still
// runs.
func watchByPolling(pid int, same func() bool) *Process {
	p := &Process{pid: pid, handle: byPID{pid, same}, done: make(chan struct{})}
	left := make(chan struct{})
	p.stopWatching = func() { close(left) }
	p.running.Go(func() {
		tick := time.NewTicker(PollInterval)
		defer tick.Stop()
		for same() {
			select {
			case <-tick.C:
			case <-left:
				return
			}
		}
		reap(pid)
		close(p.done)
	})
	return p
}
