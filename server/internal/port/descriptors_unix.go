//go:build unix

package port

import "syscall"

// maxDescriptors returns how many files and sockets this process may have open; 0 if that
// is not known.
func maxDescriptors() int {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0
	}
	return int(min(limit.Cur, manyConnections)) //nolint:gosec // small
}
