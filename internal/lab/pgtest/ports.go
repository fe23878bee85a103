package pgtest

import (
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
)

// Ports are below the range that systems use for outgoing connections. Otherwise an outgoing
// connection could take the port of a killed server before that server is started again.
const (
	lowestPort  = 15000
	highestPort = 31999
)

// ports are the ports that this process has taken. The list includes the ports of killed servers.
// Nothing listens on these ports, but the servers need them again after their next start.
var ports = struct {
	mu    sync.Mutex
	taken map[int]bool // guarded by mu
	file  *os.File     // guarded by mu; nil before it is opened
}{taken: map[int]bool{}}

// portsFile has a byte for each port. The process that has taken a port holds a lock on its byte.
// Tests of several packages run at the same time. Without the lock, another process could take the
// port before the server listens on it. The path is computed once, since a test may change TMPDIR
// later.
var portsFile = filepath.Join(os.TempDir(), "helios-test-ports")

// lockPortLocked locks a port for this process if kind is F_WRLCK, and unlocks it if kind is
// F_UNLCK. It returns false if another process has locked the port. If the file cannot be created,
// it always returns true.
func lockPortLocked(port int, kind int16) bool {
	if ports.file == nil {
		f, err := os.OpenFile(portsFile, os.O_RDWR, 0)
		if errors.Is(err, fs.ErrNotExist) {
			if f, err = os.OpenFile(portsFile, os.O_RDWR|os.O_CREATE, 0o666); err == nil {
				err = f.Chmod(0o666) // tests may run as other users too
			}
		}
		if err != nil {
			return true
		}
		ports.file = f
	}
	lock := syscall.Flock_t{Type: kind, Start: int64(port), Len: 1}
	return syscall.FcntlFlock(ports.file.Fd(), syscall.F_SETLK, &lock) == nil
}

// TakePort returns a free port of 127.0.0.1. No other test, in this or another process, gets the
// port until GivePort releases it. Outgoing connections do not get the port either, even while its
// server is down.
func TakePort(ctx context.Context) (int, error) {
	noteServers()
	ports.mu.Lock()
	defer ports.mu.Unlock()
	for range 1000 {
		port := lowestPort + rand.IntN(highestPort-lowestPort+1)
		if ports.taken[port] || !lockPortLocked(port, syscall.F_WRLCK) {
			continue
		}
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", loopback(port))
		if err != nil {
			lockPortLocked(port, syscall.F_UNLCK)
			continue
		}
		ports.taken[port] = true
		return port, l.Close()
	}
	return 0, errors.New("pgtest: no free port found")
}

// GivePort releases a port that TakePort has returned.
func GivePort(port int) {
	ports.mu.Lock()
	defer ports.mu.Unlock()
	if ports.taken[port] {
		delete(ports.taken, port)
		lockPortLocked(port, syscall.F_UNLCK)
	}
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
