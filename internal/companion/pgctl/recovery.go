package pgctl

import (
	"context"
	"strings"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
)

// Children returns the processes of the running server: see [postmaster.Process.Children].
func (i *Instance) Children() []postmaster.Child {
	p, err := i.runningServer()
	if err != nil {
		return nil
	}
	return p.Children()
}

// StartTime returns when the running postmaster was started, in whole seconds; zero if that is not known.
func (i *Instance) StartTime() time.Time {
	lock, ok, err := postmaster.ReadLockFile(i.cfg.Dir)
	if err != nil || !ok || lock.PID != i.PID() {
		return time.Time{}
	}
	return lock.Start()
}

// Preparation returns a number that grows while the postmaster works before it has a status; otherwise 0. It then listens, but
// answers nothing, and reads the directories of all databases (RemovePgTempFiles in PostmasterMain, postmaster.c).
func (i *Instance) Preparation() uint64 {
	p, err := i.runningServer()
	if err != nil {
		return 0
	}
	if lock, ok, _ := postmaster.ReadLockFile(i.cfg.Dir); !ok || lock.PID != p.PID() || lock.Status != "" {
		return 0
	}
	return p.Switches()
}

// A Recovery follows the startup process of a server. One goroutine may use it.
type Recovery struct {
	Progress

	Startup int // process ID of the startup process; 0 if there is none

	control  ControlData // at the beginning
	switches uint64
}

// FollowRecovery brings r up to date, and reports whether the recovery has advanced since the last call.
//
// A recovery advances when it opens the next segment, which the title of the startup process names (XLogFileRead in
// xlogrecovery.c). Before and after the replay, a crash recovery flushes all files and writes a checkpoint (StartupXLOG
// in xlog.c), so there any work of its processes counts. That of a standby does not, because a standby polls for WAL.
func (i *Instance) FollowRecovery(ctx context.Context, r *Recovery, standby bool) (advanced bool) {
	var startup postmaster.Child
	var switches uint64
	for _, c := range i.Children() {
		if c.Is("startup") {
			startup = c
		}
		if c.Is("startup") || c.Is("checkpointer") {
			switches += c.Switches
		}
	}
	if startup.PID != r.Startup {
		*r = Recovery{}
	}
	if startup.PID == 0 {
		return false
	}
	if r.Startup == 0 {
		c, err := i.ControlData(ctx)
		if err != nil {
			return false
		}
		files, _ := i.reader.entries() // without them, the total is not known
		*r = Recovery{Progress: Progress{Most: walAhead(c, files)}, Startup: startup.PID, control: c}
	}
	was := *r
	if _, at, err := r.control.SegmentSize.Parse(strings.TrimPrefix(startup.Title, "startup recovering ")); err == nil {
		r.Progress = progressAt(r.control.Redo, at, r.Most)
	}
	r.switches = switches
	return r.Done > was.Done || (!standby && switches != was.switches)
}
