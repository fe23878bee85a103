package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/wal"
)

// source describes the server that the new replica will follow.
type source struct {
	systemID   uint64
	checkpoint wal.Timeline // of its latest checkpoint
	settings   map[string]string
	config     *sourceConfig // only for an empty data directory
}

// replicaNeeds are the settings whose values on a replica must not be lower than on its
// primary. Otherwise the replica does not start (CheckRequiredParameterValues in xlog.c).
var replicaNeeds = []string{
	"max_connections", "max_worker_processes", "max_wal_senders", "max_prepared_transactions", "max_locks_per_transaction",
}

// connectSource opens a connection to the source. The caller closes it.
func connectSource(ctx context.Context, opt RejoinOptions) (*pgx.Conn, error) {
	cfg, err := pgx.ParseConfig(opt.Source)
	if err != nil {
		return nil, fmt.Errorf("source: %w", err)
	}
	cfg.Password = cmp.Or(opt.Password, cfg.Password)
	SafeSession(&cfg.Config)
	conn, err := pgx.ConnectConfig(ctx, cfg)
	if err != nil {
		return nil, fmt.Errorf("source: %w", err)
	}
	return conn, nil
}

// querySource queries the source and checks its system identifier. For a fresh replica it also reads
// the configuration that a copy would lack.
func querySource(ctx context.Context, opt RejoinOptions, fresh bool) (source, error) {
	conn, err := connectSource(ctx, opt)
	if err != nil {
		return source{}, err
	}
	defer conn.Close(ctx) //nolint:errcheck // all answers have arrived
	s := source{settings: map[string]string{}}
	var system, timeline int64
	err = conn.QueryRow(ctx, `SELECT system_identifier, timeline_id FROM pg_control_system(), pg_control_checkpoint()`).Scan(&system, &timeline)
	if err != nil {
		return s, fmt.Errorf("source: %w", err)
	}
	s.systemID, s.checkpoint = uint64(system), wal.Timeline(timeline)
	if opt.SystemID != 0 && s.systemID != opt.SystemID {
		return s, fmt.Errorf("source: %w", foreign(s.systemID, opt.SystemID))
	}
	for _, name := range replicaNeeds {
		var value string
		if err := conn.QueryRow(ctx, "SELECT current_setting($1)", name).Scan(&value); err != nil {
			return s, fmt.Errorf("source: %w", err)
		}
		s.settings[name] = value
	}
	if fresh {
		s.config, err = querySourceConfig(ctx, conn)
		if err != nil {
			return s, fmt.Errorf("source: %w", err)
		}
	}
	return s, nil
}

// rewindFiles removes the changes beyond the fork with pg_rewind. If only files in pg_wal contain
// such changes, it moves these files away instead.
func (i *Instance) rewindFiles(ctx context.Context, opt RejoinOptions, s source, was LocalData) error {
	c, err := i.ControlData(ctx)
	if err != nil {
		return err
	}
	// Ignore an error, which means that WAL is missing: pg_rewind may not need this WAL.
	if replayed, err := i.withoutUnreplayed(ctx, c); err == nil {
		if _, diverged := replayed.Fork(opt.Target, opt.History); !diverged {
			return i.moveForeignFiles(opt, replayed)
		}
	}
	if _, diverged := was.Fork(opt.Target, opt.History); diverged && c.Reached() == opt.Target {
		return fmt.Errorf("%w: pg_rewind would take two different timelines %s for the same one", errCannotRewind, opt.Target)
	}
	if s.checkpoint < opt.Target {
		return fmt.Errorf("%w: its latest checkpoint is on timeline %s, not %s", ErrNoCheckpoint, s.checkpoint, opt.Target)
	}
	// pg_rewind removes every file that the source lacks (decide_file_action in filemap.c).
	if kept := i.keptInside(); len(kept) > 0 {
		return fmt.Errorf("%w: pg_rewind would remove the old data in %s", errCannotRewind, kept[0])
	}
	// pg_rewind needs the files of a server that was shut down cleanly. It could perform recovery
	// itself, but does not know where the configuration is.
	if err := i.recoverSingleUser(ctx, c); err != nil {
		return err
	}
	if err := i.saveConfigFiles(); err != nil {
		return err
	}
	if err := i.setBroken(true); err != nil {
		return err
	}
	said, err := i.tool(ctx, opt.Password, "pg_rewind", "--target-pgdata", i.cfg.Dir,
		"--source-server", opt.Source, "--no-ensure-shutdown", "--progress")
	if err != nil {
		// Before this message pg_rewind only reads.
		if !strings.Contains(said, "need to copy") {
			err = errors.Join(err, i.setBroken(false))
		}
		err = errors.Join(err, i.restoreConfigFiles())
		if ctx.Err() != nil {
			return err
		}
		return fmt.Errorf("%w: %w", errCannotRewind, err)
	}
	if err := i.restoreConfigFiles(); err != nil {
		return err
	}
	for _, dir := range i.keptInside() { // pg_rewind has copied them from the source
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
	}
	if err := i.checkRewound(ctx, opt); err != nil {
		return fmt.Errorf("%w: %w", errCannotRewind, err)
	}
	// The files in pg_wal are from the source, or still this server's own if pg_rewind found nothing
	// to do.
	if err := i.moveForeignFiles(opt, LocalData{Position: wal.Position{Timeline: opt.Target}}); err != nil {
		return err
	}
	return i.setBroken(false)
}

// recoverSingleUser starts a crashed server in single-user mode, which performs recovery. pg_rewind
// does the same by default. A replica is recovered as a primary, because a standby has no
// single-user mode.
//
// Up to PostgreSQL 15, pg_rewind knows only the timeline of the last checkpoint. So
// recoverSingleUser also recovers a replica that was shut down after it had changed to a newer
// timeline.
func (i *Instance) recoverSingleUser(ctx context.Context, c ControlData) error {
	if c.State.Clean() && c.Timeline == c.Reached() {
		return nil
	}
	for _, signal := range []string{"standby.signal", "recovery.signal"} {
		if err := os.Remove(filepath.Join(i.cfg.Dir, signal)); err != nil && !gone(err) {
			return err
		}
	}
	i.mu.Lock()
	args, err := i.argsLocked()
	i.mu.Unlock()
	if err != nil {
		return err
	}
	args = append(append([]string{"--single", "-F"}, args...), "template1")
	if _, err := i.tool(ctx, "", "postgres", args...); err != nil {
		if ctx.Err() != nil {
			return err
		}
		return fmt.Errorf("%w: recovery has failed: %w", errCannotRewind, err)
	}
	return nil
}

// checkRewound checks the result of pg_rewind. If pg_rewind has wrongly found nothing to do, there
// is no backup_label, and the WAL still continues beyond the fork. checkRewound then returns an
// error.
func (i *Instance) checkRewound(ctx context.Context, opt RejoinOptions) error {
	if _, err := os.Stat(filepath.Join(i.cfg.Dir, "backup_label")); !gone(err) {
		return err
	}
	now, err := i.localData(ctx)
	if err != nil {
		return err
	}
	if fork, diverged := now.Fork(opt.Target, opt.History); diverged {
		return fmt.Errorf("after pg_rewind the WAL still ends at %s, beyond the fork at %s", now.Position, fork)
	}
	return nil
}

// brokenFile is a file in Config.State. It identifies the data directory that a rewind has begun to
// change.
const brokenFile = "rewinding"

// setBroken records durably whether the data directory is in an inconsistent state. The
// record applies to this directory, not to one that replaces it.
func (i *Instance) setBroken(broken bool) error {
	path := filepath.Join(i.cfg.State, brokenFile)
	if !broken {
		if err := os.Remove(path); err != nil && !gone(err) {
			return err
		}
		return syncDir(i.cfg.State)
	}
	identity, err := identityOf(i.cfg.Dir)
	if err != nil {
		return err
	}
	if err := i.makeState(); err != nil {
		return err
	}
	return errors.Join(i.user.WriteFile(path, identity), syncDir(i.cfg.State))
}

// isBroken reports whether setBroken has marked the present data directory.
func (i *Instance) isBroken() bool {
	of, err := os.ReadFile(filepath.Join(i.cfg.State, brokenFile))
	if err != nil {
		return false
	}
	identity, err := identityOf(i.cfg.Dir)
	return err == nil && string(of) == identity
}

// identityOf returns an identifier of a directory. If another directory gets the same name, it has
// another identifier.
func identityOf(dir string) (string, error) {
	info, err := os.Stat(dir)
	if err != nil {
		return "", err
	}
	st := info.Sys().(*syscall.Stat_t)
	return fmt.Sprintf("%d:%d", st.Dev, st.Ino), nil
}

// makeState creates Config.State.
func (i *Instance) makeState() error { return i.user.Mkdir(i.cfg.State) }
