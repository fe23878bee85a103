package pgctl

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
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
	lock, ok, err := postmaster.ReadLockFile(i.cfg.Dir)
	// A negative process ID is that of a server in single-user mode, which this package starts for a
	// recovery.
	if err != nil || !ok || lock.PID < 0 {
		return 0, i.failed(err)
	}
	p, err := postmaster.Find(lock, i.cfg.Dir)
	if err != nil || p == nil {
		return 0, i.failed(err)
	}
	defer p.Abandon()
	if p.PID() == i.PID() { // compared last, because Start sets the PID after the file exists
		return 0, nil
	}
	quick, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if p.Stop(quick, Immediate.signal()) != nil {
		err = p.Kill()
	}
	return p.PID(), i.failed(err)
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
		i.args = withoutHeld(args)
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

// savedCommandLine returns the arguments of the server that ran last. They are in
// postmaster.opts: the program, and then each argument in quotes (CreateOptsFile in
// postmaster.c). It returns none if the file does not exist.
func savedCommandLine(dir string) ([]string, error) {
	content, err := os.ReadFile(filepath.Join(dir, "postmaster.opts"))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	parts := strings.Split(strings.TrimRight(string(content), "\n"), ` "`)
	args := parts[1:]
	for n := range args {
		args[n] = strings.TrimSuffix(args[n], `"`)
	}
	return withoutTemporary(withoutHeld(args)), nil
}

// withoutTemporary removes the options of a start that was not meant for clients. pg_upgrade starts
// servers with -b, without fsync and on a port of its own (start_postmaster in its server.c): only the
// places of the files count. Setup scripts start a server with an empty listen_addresses.
func withoutTemporary(args []string) []string {
	given := parseArgs(args)
	names := []string{"data_directory", "config_file", "hba_file", "ident_file"}
	if !slices.Contains(given.rest, "-b") {
		if listen, set := given.set["listen_addresses"]; !set || listen != "" {
			return args
		}
		delete(given.set, "listen_addresses")
		names = slices.Sorted(maps.Keys(given.set))
	}
	kept := []string{}
	if given.dir != "" {
		kept = append(kept, "-D", given.dir)
	}
	for _, name := range names {
		if value, ok := given.set[name]; ok {
			kept = append(kept, "-c", name+"="+value)
		}
	}
	return kept
}
