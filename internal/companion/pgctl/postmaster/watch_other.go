//go:build unix && !linux

package postmaster

import (
	"errors"
	"syscall"
)

// watch starts to watch a process. It returns nil if the process does not exist or has
// ended.
func watch(pid int) (*Process, error) {
	tree, err := Tree(pid)
	if err != nil || len(tree) == 0 || tree[0].Dead() {
		return nil, err
	}
	return watchByPolling(pid, func() bool {
		reap(pid) // otherwise a dead child of this process would be found forever
		return !errors.Is(syscall.Kill(pid, 0), syscall.ESRCH)
	}), nil
}
