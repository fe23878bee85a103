//go:build linux || darwin

package space

import "syscall"

// readOnly is ST_RDONLY on Linux and MNT_RDONLY on macOS.
const readOnly = 1

// Of returns the disk of a directory.
func Of(dir string) (Disk, error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil {
		return Disk{}, err
	}
	block := blockSize(&s)
	return Disk{Free: s.Bavail * block, Total: s.Blocks * block, FreeInodes: s.Ffree, AllInodes: s.Files, ReadOnly: s.Flags&readOnly != 0}, nil
}
