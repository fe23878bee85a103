package space

import "syscall"

// blockSize returns the unit of the counts in s. It differs from f_bsize on some FUSE file systems (statvfs(3)).
func blockSize(s *syscall.Statfs_t) uint64 { return uint64(s.Frsize) }
