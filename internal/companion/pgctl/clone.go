package pgctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/heliosdb/helios/internal/companion/datadir"
)

// Clone makes the data directory a copy of another server's. It copies the files if that
// server is stopped, and uses pg_basebackup if it runs. The data directory must not exist
// before, and does not exist after an error. The copy has this server's own port and
// settings. It becomes a standby only with [pgconf.Files.SetStandby].
func (i *Instance) Clone(ctx context.Context, from *Instance) error {
	i.control.Lock()
	defer i.control.Unlock()
	if _, err := os.Stat(i.cfg.Dir); !errors.Is(err, fs.ErrNotExist) {
		return i.failed(fmt.Errorf("cannot clone into %s: it exists", i.cfg.Dir))
	}
	var err error
	if from.Running() {
		err = i.baseBackup(ctx, from.ConnString())
	} else {
		err = i.copyFiles(ctx, from)
	}
	if err != nil {
		return errors.Join(i.failed(err), i.data.Delete())
	}
	return nil
}

// CloneFrom is like Clone, but copies the running server at conninfo. That server may be on
// another machine.
func (i *Instance) CloneFrom(ctx context.Context, conninfo string) error {
	i.control.Lock()
	defer i.control.Unlock()
	if err := i.baseBackup(ctx, conninfo); err != nil {
		return i.failed(err)
	}
	return nil
}

// baseBackup runs pg_basebackup, which removes its files if it fails.
func (i *Instance) baseBackup(ctx context.Context, conninfo string) error {
	_, err := i.tools.tool(ctx, "pg_basebackup", "--pgdata", i.cfg.Dir, "--dbname", conninfo,
		"--wal-method", "stream", "--checkpoint", "fast", "--no-sync", "--no-password")
	return err
}

// Rewind runs pg_rewind on a stopped server that has diverged from the running one at
// conninfo. It copies less than a clone. A server that has not diverged is not changed.
//
// The source must have completed a checkpoint on its timeline. Otherwise pg_rewind of
// PostgreSQL 15 and older finds nothing to do and leaves a broken standby.
func (i *Instance) Rewind(ctx context.Context, conninfo string) error {
	i.control.Lock()
	defer i.control.Unlock()
	if i.Running() {
		return i.failed(errRunning)
	}
	_, err := i.tools.tool(ctx, "pg_rewind", "--target-pgdata", i.cfg.Dir,
		"--source-server", conninfo, "--no-sync")
	return i.failed(err)
}

// copyFiles copies the data directory of a stopped server.
func (i *Instance) copyFiles(ctx context.Context, from *Instance) error {
	from.control.RLock() // the source cannot start during the copy
	defer from.control.RUnlock()
	return filepath.WalkDir(from.cfg.Dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		target := i.cfg.Dir + strings.TrimPrefix(path, from.cfg.Dir)
		switch {
		case entry.IsDir():
			return i.user.Mkdir(target)
		case entry.Type().IsRegular() && !isServerSpecific(entry.Name()):
			return i.user.CopyNew(target, path)
		}
		return nil
	})
}

// isServerSpecific reports whether a file belongs to one server and must not be copied to
// another.
func isServerSpecific(name string) bool {
	switch name {
	case "postmaster.pid", "postmaster.opts", "standby.signal", datadir.SettingsFile, datadir.GateFile:
		return true
	}
	return false
}
