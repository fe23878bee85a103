package pgctl

import (
	"context"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
)

// Adopt looks for a postmaster that runs in the data directory, whichever process started
// it, and reports whether there is one. This Instance then controls the postmaster like one
// of its own. A server that this Instance has started needs no adoption.
//
// Adopt does not trust postmaster.pid alone. The process must be a postmaster with this
// directory as its working directory, because the file of a crashed server may contain
// the process ID of another program.
//
// The instance takes over port, socket and command line of the running server, so that a
// restart does not change them.
func (i *Instance) Adopt(ctx context.Context) (bool, error) {
	i.control.Lock()
	defer i.control.Unlock()
	for !i.Running() {
		lock, ok, err := postmaster.ReadLockFile(i.cfg.Dir)
		if err != nil || !ok {
			return false, i.failed(err)
		}
		p, err := postmaster.Find(lock, i.cfg.Dir)
		if err != nil {
			return false, i.failed(err)
		}
		if p != nil {
			return true, i.failed(i.setServer(p))
		}
		// The server may have ended, and another may have started, after the file was
		// read.
		if again, _, err := postmaster.ReadLockFile(i.cfg.Dir); err != nil || again == lock {
			return false, i.failed(err)
		}
		if ctx.Err() != nil {
			return false, i.failed(context.Cause(ctx))
		}
	}
	return true, nil
}

// EndIntruder ends a postmaster that another program has started in the data directory. It returns
// the postmaster's process ID, or 0 if there is none. It does not wait for a concurrent Rejoin,
// because the postmaster changes the files that Rejoin works on.
func (i *Instance) EndIntruder(ctx context.Context) (pid int, err error) {
	pid, err = endPostmasterIn(ctx, i.cfg.Dir, func(found int) bool { return found == i.PID() })
	return pid, i.failed(err)
}

// endPostmasterIn ends the postmaster of a data directory, unless it is ours, and returns its process ID.
func endPostmasterIn(ctx context.Context, dir string, isOurs func(pid int) bool) (int, error) {
	lock, ok, err := postmaster.ReadLockFile(dir)
	// A negative process ID is that of a server in single-user mode, which this package starts for a
	// recovery.
	if err != nil || !ok || lock.PID < 0 {
		return 0, err
	}
	p, err := postmaster.Find(lock, dir)
	if err != nil || p == nil {
		return 0, err
	}
	defer p.Abandon()
	if isOurs(p.PID()) { // asked last, because Start sets the PID after the file exists
		return 0, nil
	}
	quick, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if p.Stop(quick, Immediate.signal()) != nil {
		err = p.Kill()
	}
	return p.PID(), err
}

// setServer makes p the server of the instance.
func (i *Instance) setServer(p *postmaster.Process) error {
	args, err := postmaster.CommandLine(p.PID())
	if err != nil {
		p.Abandon()
		return err
	}
	i.protectLog()
	i.mu.Lock()
	defer i.mu.Unlock()
	if args != nil {
		i.conf.SetCommandLine(args)
	}
	i.server = p
	return nil
}

// Release stops watching a detached or adopted server and leaves it running. Afterwards the
// Instance behaves as if the server did not run. Release has no effect on a server that is neither
// detached nor adopted, because such a server ends with this process.
func (i *Instance) Release() {
	i.mu.Lock()
	p := i.server
	if p != nil && p.Detached() {
		i.server = nil
	}
	i.mu.Unlock()
	if p != nil {
		p.Abandon()
	}
}
