package pgctl

import "syscall"

// memoryDir is a file system in memory that every user can write to.
const memoryDir = "/dev/shm"

// tmpfsMagic is the type of a file system in memory (TMPFS_MAGIC in linux/magic.h).
const tmpfsMagic = 0x01021994

// minMemory is a number of bytes: memoryDir is used only if it has at least this much free space.
// A cluster of three servers needs about 300 MB. In containers memoryDir often has only 64 MB.
const minMemory = 4 << 30

// memoryIsPlenty reports whether memoryDir is in memory and has enough free space.
func memoryIsPlenty() bool {
	var fs syscall.Statfs_t
	if err := syscall.Statfs(memoryDir, &fs); err != nil {
		return false
	}
	return fs.Type == tmpfsMagic && fs.Bavail*uint64(fs.Bsize) >= minMemory
}
