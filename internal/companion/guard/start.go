package guard

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// A Config describes the server to protect.
type Config struct {
	Server   pgctl.Config
	Refusal  map[string]string // settings with which the server refuses writes
	Lock     string            // a file that each companion of the server keeps locked while it runs
	Presence string            // a file that each guard of the server keeps locked while it runs, see Dismiss
	Output   string            // file to which the guard appends its log messages
}

// childVariable is the environment variable that makes this program a guard.
const childVariable = "PGGUARD"

// childName is the name of the process. It differs from the companion's, so that a command that ends
// the companion by its name leaves the guard running.
const childName = "pgguard"

// hasChild reports whether main has called Child.
var hasChild atomic.Bool

// Child runs the guard if this process was started as a guard. main must call Child first. If the
// second result is true, main must exit with the returned code. A program that does not call Child
// cannot start guards.
func Child() (code int, is bool) {
	hasChild.Store(true)
	if os.Getenv(childVariable) == "" {
		return 0, false
	}
	if err := serve(os.Stdin); err != nil {
		return 1, true
	}
	return 0, true
}

// ErrNoChild means that the program cannot run as a guard.
var ErrNoChild = errors.New("guard: this program does not call guard.Child")

// A Guard starts the process of the guard and sends it orders. It starts the process with the
// first orders, and again if the process has ended. It is safe for concurrent use.
type Guard struct {
	cfg Config

	mu     sync.Mutex
	cmd    *exec.Cmd // nil if no process runs
	orders *os.File
}

// New returns a Guard that has not started its process yet.
func New(cfg Config) (*Guard, error) {
	if !hasChild.Load() {
		return nil, ErrNoChild
	}
	return &Guard{cfg: cfg}, nil
}

// Tell gives new orders to the guard.
func (g *Guard) Tell(o Orders) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.cmd == nil {
		if err := g.startLocked(); err != nil {
			return err
		}
	}
	err := g.sendLocked(o)
	if err != nil { // the process was killed, or is frozen
		err = errors.Join(err, g.endLocked())
	}
	return err
}

// End ends the process of the guard. The server is then without protection, so it must not be running.
func (g *Guard) End() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.cmd == nil {
		return nil
	}
	return g.endLocked()
}

func (g *Guard) sendLocked(what any) error {
	line, err := json.Marshal(what)
	if err != nil {
		return err
	}
	return writeAtOnce(g.orders, append(line, '\n'))
}

// errFrozen is the error for a full pipe, which only a frozen guard has.
var errFrozen = errors.New("guard: the process does not read its orders")

// writeAtOnce writes to a pipe of os.Pipe without waiting for room. A short deadline would not do: on a busy
// machine it can pass before the write is tried (prepareWrite in internal/poll).
func writeAtOnce(pipe *os.File, line []byte) error {
	raw, err := pipe.SyscallConn()
	if err != nil {
		return err
	}
	var n int
	var failure error
	err = raw.Write(func(fd uintptr) bool {
		n, failure = syscall.Write(int(fd), line)
		return true
	})
	switch {
	case err != nil:
		return err
	case failure != nil && !errors.Is(failure, syscall.EAGAIN):
		return failure
	case n < len(line): // the pipe had room for nothing, or for a part
		return errFrozen
	}
	return nil
}

// startLocked starts the process in a session of its own, so that it survives the companion. The
// guard's output is discarded. Otherwise a program that reads all output of the companion would wait
// until the guard has ended too.
func (g *Guard) startLocked() error {
	program, err := executable()
	if err != nil {
		return err
	}
	in, orders, err := os.Pipe()
	if err != nil {
		return err
	}
	defer in.Close()             //nolint:errcheck // the guard has its own copy
	cmd := exec.Command(program) //nolint:noctx // it outlives this process
	cmd.Args = []string{childName, g.cfg.Server.Name}
	cmd.Env = []string{childVariable + "=1", "GOMAXPROCS=1", "PATH=" + os.Getenv("PATH")}
	cmd.Stdin, cmd.Dir, cmd.SysProcAttr = in, "/", &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return errors.Join(err, orders.Close())
	}
	g.cmd, g.orders = cmd, orders
	return g.sendLocked(g.cfg)
}

// executable returns a path of this program. On Linux this path still works if another version has
// replaced the program's file, if the file was removed, or if the user of PostgreSQL may not read
// its directory.
func executable() (string, error) {
	if runtime.GOOS == "linux" {
		return "/proc/self/exe", nil
	}
	return os.Executable()
}

// endLocked ends the process of a guard that takes no orders.
func (g *Guard) endLocked() error {
	err := errors.Join(g.orders.Close(), g.cmd.Process.Kill())
	_ = g.cmd.Wait() // the process was killed, so its exit status says nothing
	g.cmd, g.orders = nil, nil
	if errors.Is(err, os.ErrProcessDone) {
		return nil
	}
	return err
}
