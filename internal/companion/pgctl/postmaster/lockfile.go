package postmaster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// LockFile is the content of postmaster.pid (see miscadmin.h). If a line is not written yet, its
// field is zero.
type LockFile struct {
	PID       int // negative for a server in single-user mode
	dir       string
	start     time.Time // in whole seconds
	Port      int
	SocketDir string // the first one; "" if there is none
	listen    string // the first address; "" if the server does not listen
	Segment   segment
	Status    string // starting, stopping, ready or standby
}

// segment names a segment of System V shared memory.
type segment struct {
	known bool
	key   int32
	ID    int
}

// ReadLockFile reads postmaster.pid. It returns false if the file does not exist, or is
// empty because a starting server has not written it yet.
func ReadLockFile(dir string) (LockFile, bool, error) {
	content, err := os.ReadFile(filepath.Join(dir, "postmaster.pid"))
	if err != nil || len(content) == 0 {
		return LockFile{}, false, ignoreGone(err)
	}
	l, err := ParseLockFile(content)
	return l, err == nil, err
}

// ParseLockFile parses postmaster.pid, or the lock file of a socket, which has its first five lines.
func ParseLockFile(content []byte) (l LockFile, err error) {
	lines := strings.Split(string(content), "\n")
	line := func(n int) string {
		if n > len(lines) {
			return ""
		}
		return strings.TrimSpace(lines[n-1])
	}
	l = LockFile{dir: line(2), SocketDir: line(5), listen: line(6), Status: line(8)}
	l.PID, err = strconv.Atoi(line(1))
	if err != nil || l.PID == 0 {
		return LockFile{}, fmt.Errorf("postmaster.pid has no process ID but %q in its first line", line(1))
	}
	if start, err := strconv.ParseInt(line(3), 10, 64); err == nil {
		l.start = time.Unix(start, 0)
	}
	l.Port, _ = strconv.Atoi(line(4))
	l.Segment = parseSegment(line(7))
	return l, nil
}

// Start returns when the postmaster was started, in whole seconds.
func (l LockFile) Start() time.Time { return l.start }

// Names reports whether the file was written by a server of this data directory.
func (l LockFile) Names(dir string) bool {
	same, _ := SameDir(l.dir, dir)
	return same
}

// parseSegment parses the key and the ID of a segment. PostgreSQL writes both as unsigned
// numbers of 64 bits (PGSharedMemoryCreate in sysv_shmem.c).
func parseSegment(line string) segment {
	var key, id uint64
	if n, err := fmt.Sscan(line, &key, &id); n < 2 || err != nil {
		return segment{}
	}
	return segment{known: true, key: int32(key), ID: int(id)}
}

// Host returns the host for clients on this machine: the socket directory, or else the
// address. It returns "" if neither is known.
func (l LockFile) Host() string {
	switch {
	case l.SocketDir != "":
		return l.SocketDir
	case l.listen == "*", l.listen == "0.0.0.0":
		return "127.0.0.1"
	case l.listen == "::":
		return "::1"
	}
	return l.listen
}

// gone reports whether an error means that a file or process does not exist.
func gone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESRCH)
}

// SettledLockFile is like ReadLockFile, but waits while the file is empty, because a starting
// server may be about to write it. If the file stays empty, it is from a crash. Then
// SettledLockFile removes it, because PostgreSQL refuses to start with an empty file.
func SettledLockFile(dir string) (LockFile, bool, error) {
	path := filepath.Join(dir, "postmaster.pid")
	for deadline := time.Now().Add(time.Second); ; time.Sleep(PollInterval) {
		lock, ok, err := ReadLockFile(dir)
		if ok || err != nil {
			return lock, ok, err
		}
		info, err := os.Stat(path)
		if err != nil {
			return lock, false, ignoreGone(err)
		}
		if info.Size() == 0 && time.Now().After(deadline) {
			return lock, false, ignoreGone(disk.RemoveFile(path))
		}
	}
}

func ignoreGone(err error) error {
	if gone(err) {
		return nil
	}
	return err
}
