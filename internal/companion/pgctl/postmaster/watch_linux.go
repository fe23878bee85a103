package postmaster

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// pidfd is a handle of a process. It never refers to another process with the same ID.
type pidfd struct{ file *os.File }

// Signal implements signaller.
func (h pidfd) Signal(sig os.Signal) error {
	raw, err := h.file.SyscallConn()
	if err != nil {
		return err
	}
	var sent error
	err = raw.Control(func(fd uintptr) { sent = unix.PidfdSendSignal(int(fd), sig.(syscall.Signal), nil, 0) })
	if errors.Is(sent, unix.ESRCH) {
		return os.ErrProcessDone
	}
	return errors.Join(err, os.NewSyscallError("pidfd_send_signal", sent))
}

// ended waits until the process has ended, reaped or not. An error means that the file
// was closed.
func (h pidfd) ended() error {
	raw, err := h.file.SyscallConn()
	if err != nil {
		return err
	}
	return raw.Read(func(fd uintptr) bool { return readable(int(fd)) })
}

// readable reports whether the process of a pidfd has ended.
func readable(fd int) bool {
	n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
	return n == 1 && err == nil
}

// watch starts to watch a process. It returns nil if the process does not exist or has
// ended. As long as the returned process is alive, its ID is valid.
func watch(pid int) (*Process, error) {
	fd, err := unix.PidfdOpen(pid, 0)
	switch {
	case errors.Is(err, unix.ESRCH):
		return nil, nil //nolint:nilnil // there is no such process
	case errors.Is(err, unix.ENOSYS), errors.Is(err, unix.EPERM): // an old kernel, or a sandbox
		return watchByStart(pid)
	case err != nil:
		return nil, fmt.Errorf("pgctl: pidfd_open of process %d: %w", pid, err)
	}
	if readable(fd) {
		return nil, unix.Close(fd)
	}
	// With a non-blocking file, waiting uses the runtime's poller and no thread.
	if err := unix.SetNonblock(fd, true); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	h := pidfd{os.NewFile(uintptr(fd), fmt.Sprintf("pidfd of %d", pid))}
	p := &Process{pid: pid, handle: h, done: make(chan struct{})}
	p.stopWatching = func() { _ = h.file.Close() }
	p.running.Go(func() {
		if h.ended() != nil {
			return // stopWatching was called
		}
		reap(pid)
		close(p.done)
	})
	return p, nil
}

// watchByStart watches a process by polling its start time. If another process gets the same ID, it
// has another start time.
func watchByStart(pid int) (*Process, error) {
	q, ok, err := readProc(pid)
	if err != nil || !ok || q.Dead() {
		return nil, err
	}
	return watchByPolling(pid, func() bool {
		now, ok, err := readProc(pid)
		if err != nil {
			return true
		}
		return ok && !now.Dead() && now.start == q.start
	}), nil
}
