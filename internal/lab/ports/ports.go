package ports

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"syscall"
)

// Ports are below the range that systems use for outgoing connections. Otherwise an outgoing
// connection could take the port of a killed server before that server is started again.
const (
	lowestPort  = 15000
	highestPort = 31999
)

// held are the ports that this process has taken. The list includes the ports of killed servers.
// Nothing listens on these ports, but the servers need them again after their next start.
var held = struct {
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
	if held.file == nil {
		f, err := os.OpenFile(portsFile, os.O_RDWR, 0)
		if errors.Is(err, fs.ErrNotExist) {
			if f, err = os.OpenFile(portsFile, os.O_RDWR|os.O_CREATE, 0o666); err == nil {
				err = f.Chmod(0o666) // tests may run as other users too
			}
		}
		if err != nil {
			return true
		}
		held.file = f
	}
	lock := syscall.Flock_t{Type: kind, Start: int64(port), Len: 1}
	return syscall.FcntlFlock(held.file.Fd(), syscall.F_SETLK, &lock) == nil
}

// Take returns a free port of 127.0.0.1. No other test, in this or another process, gets the port
// until Give releases it. Outgoing connections do not get the port either, even while its server is
// down.
func Take() (int, error) {
	noteServers()
	held.mu.Lock()
	defer held.mu.Unlock()
	var last error
	for range 1000 {
		port := lowestPort + rand.IntN(highestPort-lowestPort+1)
		if held.taken[port] || !lockPortLocked(port, syscall.F_WRLCK) {
			continue
		}
		if last = tryBind(port); last != nil {
			lockPortLocked(port, syscall.F_UNLCK)
			continue
		}
		held.taken[port] = true
		return port, nil
	}
	return 0, errors.Join(errors.New("ports: no free port found"), last)
}

// tryBind returns an error if a server could not listen on the port.
//
// It must not listen itself. A child process has copies of all sockets between its fork and its exec,
// so a listener can outlive its Close, and the server then fails with "address already in use". A
// socket that is only bound does not block the port (SO_REUSEADDR in Linux's socket(7)).
func tryBind(port int) error {
	syscall.ForkLock.RLock()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(fd)
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return err
	}
	if err = syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1); err == nil {
		err = syscall.Bind(fd, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}})
	}
	return errors.Join(err, syscall.Close(fd))
}

// Give releases a port that Take has returned.
func Give(port int) {
	held.mu.Lock()
	defer held.mu.Unlock()
	if held.taken[port] {
		delete(held.taken, port)
		lockPortLocked(port, syscall.F_UNLCK)
	}
}

// StartedVar is an environment variable with the path of a file, which Take creates. The file shows
// the parent process that a test has started servers.
const StartedVar = "HELIOS_TEST_STARTED"

// noteServers creates the file of StartedVar.
func noteServers() {
	if file := os.Getenv(StartedVar); file != "" {
		os.WriteFile(file, nil, 0o600) //nolint:errcheck // without the file, the test counts as one without servers
	}
}
