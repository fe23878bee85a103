package space

import "syscall"

// blockSize returns the unit of the counts in s.
func blockSize(s *syscall.Statfs_t) uint64 { return uint64(s.Bsize) }
