package pgctl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
	"github.com/heliosdb/helios/internal/companion/pglog"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// StopMode selects how a stopping server handles its sessions.
type StopMode uint8

const (
	// Smart waits until all clients have disconnected.
	Smart StopMode = iota
	// Fast ends the sessions, writes a checkpoint, and sends all WAL to the standbys.
	Fast
	// Immediate kills all processes. The next start performs recovery.
	Immediate
)

// signal returns the postmaster's signal for m.
func (m StopMode) signal() syscall.Signal {
	switch m {
	case Smart:
		return syscall.SIGTERM
	case Fast:
		return syscall.SIGINT
	case Immediate:
		return syscall.SIGQUIT
	}
	panic(fmt.Sprintf("pgctl: stop mode %d", m))
}

// ErrStarting means that a detached server had not finished starting within the time
// limit. The start continues; see [Instance.AwaitReady].
var ErrStarting = errors.New("is still starting")

// Start starts the server and returns when it accepts connections. If the server exits,
// the error includes the end of its log. If ctx ends first, the server is killed. Only a
// detached server continues to start, because its recovery is needed in any case. The error
// is then [ErrStarting].
func (i *Instance) Start(ctx context.Context) error {
	i.control.Lock()
	defer i.control.Unlock()
	if err := i.awaitIdle(ctx); err != nil {
		return i.failed(err)
	}
	if err := errors.Join(i.data.FinishReplacement(), i.checkPrograms()); err != nil {
		return i.failed(err)
	}
	if i.cfg.Detached && !disk.HasEntry(i.cfg.Dir, datadir.VersionFile) {
		return i.failed(fmt.Errorf("there is no server in %s", i.cfg.Dir))
	}
	if err := i.requirePrimarys(ctx); err != nil {
		return i.failed(err)
	}
	if err := i.completeFirstSegments(ctx); err != nil {
		return i.failed(err)
	}
	if i.beforeStart != nil {
		i.beforeStart(ctx)
	}
	from, err := i.launch()
	if err != nil {
		return i.failed(err)
	}
	if err = i.awaitReady(ctx); err == nil {
		return nil
	}
	if i.cfg.Detached && i.Running() {
		return i.failed(fmt.Errorf("%w: %w", ErrStarting, err))
	}
	return errors.Join(err, i.kill(), i.logTail(from))
}

// AwaitReady waits until a running server accepts connections.
func (i *Instance) AwaitReady(ctx context.Context) error {
	if _, err := i.runningServer(); err != nil {
		return err
	}
	return i.awaitReady(ctx)
}

// Status returns the postmaster's state in postmaster.pid: starting, ready, stopping, or
// standby for a replica that accepts no connections yet. It returns "" if the server does
// not run.
func (i *Instance) Status() string {
	lock, ok, err := postmaster.ReadLockFile(i.cfg.Dir)
	readable := err == nil && ok && lock.PID != 0
	if !readable || lock.PID != i.PID() {
		return ""
	}
	return lock.Status
}

// launch starts the postmaster. It returns the offset in the log at which the output of this start
// begins.
func (i *Instance) launch() (from int64, err error) {
	if i.cfg.SocketDir != "" {
		if err := i.user.Mkdir(i.cfg.SocketDir); err != nil {
			return 0, err
		}
	}
	i.protectLog()
	log, err := os.OpenFile(i.cfg.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return 0, err
	}
	defer log.Close() //nolint:errcheck // nothing was written to it
	from, err = log.Seek(0, io.SeekEnd)
	if err != nil {
		return 0, err
	}
	if i.data.IsBroken() {
		return 0, ErrBroken
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	return from, i.conf.Launch(func(args []string, sockets string) (err error) {
		cmd := exec.Command(i.Binaries().Program("postgres"), args...) //nolint:noctx // the server outlives the call
		i.user.Prepare(cmd)
		cmd.Stdout, cmd.Stderr = log, log
		i.server, err = i.startServer(cmd, sockets)
		return err
	})
}

// protectLog makes the server's log readable for its owner only, because the log contains
// statements with their values. PostgreSQL's own collector does the same (log_file_mode).
// protectLog changes only the mode 0644, with which earlier releases created the log. Any
// other mode is the operator's choice.
func (i *Instance) protectLog() {
	if info, err := os.Stat(i.cfg.Log); err == nil && info.Mode().Perm() == 0o644 {
		os.Chmod(i.cfg.Log, 0o600) //nolint:errcheck // a file of another user is that user's responsibility
	}
}

// logLimit is the size at which the server's log is rotated.
const logLimit = 64 << 20

// Output returns the files with the server's log.
func (i *Instance) Output() pglog.Output {
	return pglog.Output{Path: i.cfg.Log, Previous: filepath.Join(i.cfg.State, "previous.log")}
}

// RotateLog rotates the server's log if that is due. It waits for a later call during a start or a recovery, which
// read the log from an offset. Only one call may run at a time.
func (i *Instance) RotateLog() error {
	if !i.Output().Exceeds(logLimit) || !i.control.TryRLock() {
		return nil
	}
	i.control.RUnlock() // a slow disk must not delay a stop
	return i.failed(errors.Join(i.data.MakeState(), i.Output().Rotate(logLimit)))
}

// startServer starts cmd, either detached or as a child that ends with this process.
func (i *Instance) startServer(cmd *exec.Cmd, sockets string) (*postmaster.Process, error) {
	if i.cfg.Detached {
		if err := i.cleanUp(sockets); err != nil {
			return nil, err
		}
		return postmaster.StartDetached(cmd)
	}
	return postmaster.Start(cmd, Immediate.signal())
}

// awaitReady first polls postmaster.pid, which is cheap, and then checks the result with
// a connection. A server that refuses the connection with an SQL error is up.
func (i *Instance) awaitReady(ctx context.Context) error {
	err := i.poll(ctx, func() (bool, error) { return i.reportsReady(), nil })
	if err != nil {
		return err
	}
	conn, err := i.ConnectSafely(ctx)
	if _, refused := errors.AsType[*pgconn.PgError](err); refused {
		return nil
	}
	if err != nil {
		return err
	}
	return i.failed(conn.Close(ctx))
}

// reportsReady reports whether the postmaster has written the state "ready" to postmaster.pid.
func (i *Instance) reportsReady() bool { return i.Status() == "ready" }

// logTail returns an error with the last lines of the log: at most twelve, and none from before the
// given offset.
func (i *Instance) logTail(from int64) error {
	log, err := os.Open(i.cfg.Log)
	if err != nil {
		return err
	}
	defer log.Close() //nolint:errcheck // only read
	return fmt.Errorf("the server's log ends with:\n%s", lastLines(endOfLog(log, from), 12))
}

// Stop stops the server and returns when it has ended. It succeeds if the server does not
// run. If ctx ends first, the shutdown continues. A frozen server does not react; call
// Thaw first.
func (i *Instance) Stop(ctx context.Context, mode StopMode) error {
	i.control.Lock()
	defer i.control.Unlock()
	p := i.current()
	if p == nil {
		return nil
	}
	return i.failed(p.Stop(ctx, mode.signal()))
}

// FastStop is Stop in the mode Fast. It returns the end of the server's WAL: after the
// shutdown checkpoint, or for a replica after the received WAL. The error is
// [ErrNotClean] if the server did not shut down cleanly.
func (i *Instance) FastStop(ctx context.Context) (wal.Position, error) {
	if err := i.Stop(ctx, Fast); err != nil {
		return wal.Position{}, err
	}
	c, err := i.ControlData(ctx)
	if err != nil {
		return wal.Position{}, err
	}
	if !c.State.Clean() {
		return wal.Position{}, i.failed(fmt.Errorf("%w: its state is %q", ErrNotClean, c.State))
	}
	return i.WALEnd(ctx)
}

// Close ends the server. It tries an immediate stop, which takes a few milliseconds and
// leaves nothing in the kernel, and then Kill. It succeeds if the server does not run.
func (i *Instance) Close() error {
	if !i.Running() {
		return nil
	}
	ctx, cancel := context.WithTimeoutCause(context.Background(), postmaster.SettleTimeout, errors.New("does not stop"))
	defer cancel()
	if err := errors.Join(i.Thaw(), i.Stop(ctx, Immediate)); err == nil {
		return nil
	}
	return i.Kill()
}

// Kill kills all processes of the server at the same moment, frozen or not, like a crash
// of the machine. When it returns they are gone and the port is free. It does not wait
// for a concurrent Start or Stop: the Start fails, and the Stop returns.
func (i *Instance) Kill() error { return i.failed(i.kill()) }

func (i *Instance) kill() error {
	p := i.current()
	if p == nil {
		return nil
	}
	return p.Kill()
}

// Freeze stops all processes of the server with SIGSTOP, like a machine that hangs. Its
// sockets stay open.
func (i *Instance) Freeze() error {
	p, err := i.runningServer()
	if err != nil {
		return err
	}
	return i.failed(p.Freeze())
}

// Thaw continues a frozen server.
func (i *Instance) Thaw() error {
	p, err := i.runningServer()
	if err != nil {
		return err
	}
	return i.failed(p.Thaw())
}

// Running reports whether the postmaster exists. This includes a frozen one.
func (i *Instance) Running() bool {
	p := i.current()
	return p != nil && p.Alive()
}

// PID returns the postmaster's process ID, or 0 if it does not run.
func (i *Instance) PID() int {
	if p := i.current(); p != nil && p.Alive() {
		return p.PID()
	}
	return 0
}

// Done returns a channel that is closed within milliseconds after the end of the
// postmaster that was started or adopted last. If there was none, the channel is already
// closed. If that postmaster was released, the channel stays open.
func (i *Instance) Done() <-chan struct{} {
	if p := i.current(); p != nil {
		return p.Done()
	}
	never := make(chan struct{})
	close(never)
	return never
}

// current returns the postmaster that was started or adopted last, or nil if there was none.
func (i *Instance) current() *postmaster.Process {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.server
}

// runningServer returns the running postmaster.
func (i *Instance) runningServer() (*postmaster.Process, error) {
	p := i.current()
	if p == nil || !p.Alive() {
		return nil, i.failed(postmaster.ErrStopped)
	}
	return p, nil
}

// BeforeStart makes [Instance.Start] call f when the data is complete, also after a clone or a rewind.
// f may change the configuration files, but must not start or stop the server. Call BeforeStart before
// the Instance is used.
func (i *Instance) BeforeStart(f func(context.Context)) { i.beforeStart = f }

// poll calls the function done every 1.5 ms until it returns true or an error, or until the server
// or ctx ends.
func (i *Instance) poll(ctx context.Context, done func() (bool, error)) error {
	return i.failed(wait.Until(ctx, pollInterval, func() (bool, error) {
		if ok, err := done(); ok || err != nil {
			return ok, err
		}
		select {
		case <-i.Done():
			return false, postmaster.ErrStopped
		default:
			return false, nil
		}
	}))
}

// pollInterval is the interval of poll. pg_ctl and pg_promote(wait => true) poll every
// 100 ms.
const pollInterval = 1500 * time.Microsecond

// WakeArchiver makes the archiver with that process ID look for files at once. By itself it looks
// once a minute, and when the server finishes a segment (pgarch_MainLoop in pgarch.c).
func (i *Instance) WakeArchiver(pid int) error {
	return i.signalChildren(syscall.SIGUSR1, func(child int) bool { return child == pid })
}

// EndHelpers asks the remaining processes of a server that has written its shutdown checkpoint to
// end. The archiver finishes the file that it is archiving, and begins no other
// (pgarch_ArchiverCopyLoop in pgarch.c).
func (i *Instance) EndHelpers() error {
	return i.signalChildren(syscall.SIGTERM, func(int) bool { return true })
}

// EndChild asks a process of the server to end, also if a signal has stopped it. SIGKILL would crash the whole server.
func (i *Instance) EndChild(pid int) error {
	is := func(child int) bool { return child == pid }
	return errors.Join(i.signalChildren(syscall.SIGTERM, is), i.signalChildren(syscall.SIGCONT, is))
}

// signalChildren sends a signal to the chosen children of the postmaster, if it runs.
func (i *Instance) signalChildren(sig syscall.Signal, chosen func(pid int) bool) error {
	p := i.current()
	if p == nil || !p.Alive() {
		return nil
	}
	return i.failed(p.SignalChildren(sig, chosen))
}
