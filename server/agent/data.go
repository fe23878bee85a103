package agent

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// tidyInterval is how often checkData looks for new tablespaces, and for lost+found.
const tidyInterval = 5 * time.Second

// checkData brings the agent's knowledge of the data directory up to date, before each step. It completes
// an interrupted replacement, and stops a server whose files were removed. The caller holds serverLock.
func (a *Agent) checkData(ctx context.Context) error {
	a.copier.allowClones()
	// A failure must not prevent the step, which may have to stop a primary. A server whose replacement
	// is incomplete does not start.
	err := errors.Join(a.pg.Settle(ctx), a.copier.noteCaughtUp())
	_, statErr := os.Stat(filepath.Join(a.cfg.DataDir, "PG_VERSION"))
	missing := errors.Is(statErr, fs.ErrNotExist)
	a.mu.Lock()
	ours := a.assigned && a.cfg.otherCluster(a.facts.SystemID) == ""
	a.mu.Unlock()
	due := a.copier.status.noteData(missing, ours, a.clock())
	if due && !missing {
		err = errors.Join(err, a.pg.Data().Tidy())
	}
	if due && err != nil && ctx.Err() == nil {
		a.log.WarnContext(ctx, "could not tidy the directories of PostgreSQL", "error", err)
	}
	if !missing {
		return nil
	}
	// PostgreSQL would continue for up to a minute, and acknowledge commits to files that have no name
	// (RecheckDataDirLockFile in miscinit.c).
	if a.pg.Running() {
		a.lease.GiveBack(a.clock())
		a.log.ErrorContext(ctx, "the data directory was removed: stopping PostgreSQL immediately", "directory", a.cfg.DataDir)
		if err := a.pg.HardStop(ctx, time.Second); err != nil {
			return err
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.facts, a.process.diverged = facts{}, false // reports must not name a position that the node has lost
	return nil
}

// noteData records whether the data is missing. It reports whether the directories are to be tidied now,
// which needs a server of this cluster.
func (c *cloneStatus) noteData(missing, ours bool, now time.Duration) (due bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	due = ours && (c.tidiedAt == 0 || c.missing != missing || now-c.tidiedAt >= tidyInterval)
	c.missing = missing
	if due {
		c.tidiedAt = now
	}
	return due
}

// hasData reports whether a directory is a data directory of PostgreSQL.
func hasData(dir string) bool { return exists(filepath.Join(dir, "PG_VERSION")) }
