package postmaster

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// FreeSharedMemory removes the shared memory that killed servers have left in the kernel. It looks
// for their data directories in dir and below. By default, Linux permits 4096 segments of System V
// shared memory. When all are in use, no server can start.
//
// PostgreSQL itself removes this memory only when it starts again in the same directory
// (PGSharedMemoryCreate in sysv_shmem.c).
func FreeSharedMemory(dir string) error {
	return filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return ignoreGone(err)
		case entry.Name() == "postmaster.pid":
			return freeSegment(filepath.Dir(path))
		case entry.IsDir() && (entry.Name() == "base" || entry.Name() == "pg_wal"):
			return fs.SkipDir // many files, and no data directory
		}
		return nil
	})
}

// freeSegment removes the System V segment that postmaster.pid in dir names, and the dynamic
// shared memory that belongs to it. After a restart of the machine, the ID may belong to another
// program. freeSegment recognizes that by the key. It does not remove a segment that a process
// uses.
func freeSegment(dir string) error {
	lock, ok, err := ReadLockFile(dir)
	if err != nil || !ok || !lock.Segment.known {
		return nil //nolint:nilerr // a file that cannot be read names no segment
	}
	var found unix.SysvShmDesc
	if _, err := unix.SysvShmCtl(lock.Segment.ID, unix.IPC_STAT, &found); err != nil {
		return ignoreFreed(err)
	}
	if found.Nattch > 0 || found.Perm.Key != lock.Segment.key {
		return nil
	}
	if err := freeDynamic(lock.Segment.ID); err != nil {
		return err
	}
	_, err = unix.SysvShmCtl(lock.Segment.ID, unix.IPC_RMID, nil)
	return ignoreFreed(err)
}

// ignoreFreed returns nil if err means that a segment does not exist any more.
func ignoreFreed(err error) error {
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EIDRM) {
		return nil
	}
	return err
}

const (
	// memoryDir contains the files of POSIX shared memory.
	memoryDir = "/dev/shm"
	// segmentMagic begins the System V segment (PGShmemMagic in pg_shmem.h).
	segmentMagic = 679834894
	// controlOffset is the offset of dsm_control in PGShmemHeader on 64-bit systems.
	controlOffset = 24
)

// freeDynamic removes the dynamic shared memory of a dead server: files in memoryDir. The System V
// segment contains the number of the first file, which lists the numbers of the others
// (dsm_control_header in dsm.c).
func freeDynamic(segment int) error {
	header, err := unix.SysvShmAttach(segment, 0, unix.SHM_RDONLY)
	if err != nil {
		return ignoreFreed(err)
	}
	defer unix.SysvShmDetach(header) //nolint:errcheck // it ends with the process
	if len(header) < controlOffset+4 || binary.NativeEndian.Uint32(header) != segmentMagic {
		return nil
	}
	control := dynamicFile(binary.NativeEndian.Uint32(header[controlOffset:]))
	list, err := os.ReadFile(control)
	if err != nil {
		return ignoreGone(err)
	}
	// The format of the list depends on the version of PostgreSQL, so do not parse it. The numbers
	// of files are random, and all other numbers in the list are small. So try every large number.
	for ; len(list) >= 4; list = list[4:] {
		if n := binary.NativeEndian.Uint32(list); n > 1<<16 {
			if err := ignoreGone(disk.RemoveFile(dynamicFile(n))); err != nil {
				return err
			}
		}
	}
	return ignoreGone(disk.RemoveFile(control))
}

func dynamicFile(number uint32) string {
	return filepath.Join(memoryDir, fmt.Sprintf("PostgreSQL.%d", number))
}
