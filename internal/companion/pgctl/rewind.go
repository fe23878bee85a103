package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgconf"
	"github.com/heliosdb/helios/internal/companion/pgctl/account"
	"github.com/heliosdb/helios/internal/companion/pgwal"
	"github.com/heliosdb/helios/wal"
)

// A rewinder saves and undoes what a stopped server has beyond the fork from its primary.
type rewinder struct {
	host   rewindHost
	user   account.User
	data   *datadir.Dir
	conf   *pgconf.Files
	pgWAL  *pgwal.Dir
	reader walReader
	tools  *toolRunner
}

// A rewindHost is what a rewinder needs of its server.
type rewindHost interface {
	ControlData(ctx context.Context) (ControlData, error)
	localData(ctx context.Context) (LocalData, error)
	cleanUp(sockets string) error
}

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
func (rw *rewinder) rewindFiles(ctx context.Context, opt RejoinOptions, s source, was LocalData) error {
	c, err := rw.host.ControlData(ctx)
	if err != nil {
		return err
	}
	replayed := was
	if was.Position.Timeline != c.Reached() {
		replayed, err = rw.reader.withoutUnreplayed(ctx, c)
	}
	if err == nil { // an error means that WAL is missing: pg_rewind may not need this WAL
		if _, diverged := replayed.Fork(opt.Target, opt.History); !diverged {
			return rw.moveForeignFiles(opt, replayed)
		}
	}
	if _, diverged := was.Fork(opt.Target, opt.History); diverged && c.Reached() == opt.Target {
		return fmt.Errorf("%w: pg_rewind would take two different timelines %s for the same one", errCannotRewind, opt.Target)
	}
	if s.checkpoint < opt.Target {
		if err := checkpointSource(ctx, opt); err != nil {
			return err
		}
	}
	// pg_rewind removes every file that the source lacks (decide_file_action in filemap.c).
	if kept := rw.data.KeptInside(); len(kept) > 0 {
		return fmt.Errorf("%w: pg_rewind would remove the old data in %s", errCannotRewind, kept[0])
	}
	// pg_rewind needs the files of a server that was shut down cleanly. It could perform recovery
	// itself, but does not know where the configuration is.
	if err := rw.recoverSingleUser(ctx, opt, c, was.Position.LSN); err != nil {
		return err
	}
	if err := rw.conf.SaveConfigFiles(); err != nil {
		return err
	}
	if foreign := rw.data.Foreign(rw.conf.SavedDir()); foreign != "" {
		err := fmt.Errorf("%w: pg_rewind would remove %s, which is not the server's; move it elsewhere to allow rewinds", errCannotRewind, foreign)
		return errors.Join(err, rw.conf.RestoreConfigFiles())
	}
	if err := rw.data.SetBroken(true); err != nil {
		return err
	}
	if wrote, err := rw.runRewind(ctx, opt, was, c.SegmentSize); err != nil {
		if !wrote {
			err = errors.Join(err, rw.data.SetBroken(false))
		}
		err = errors.Join(err, rw.conf.RestoreConfigFiles())
		if ctx.Err() != nil {
			return err
		}
		return fmt.Errorf("%w: %w", errCannotRewind, err)
	}
	if err := rw.conf.RestoreConfigFiles(); err != nil {
		return err
	}
	if err := rw.data.DropKeptInside(); err != nil { // pg_rewind has copied them from the source
		return err
	}
	if err := rw.checkRewound(ctx, opt); err != nil {
		return fmt.Errorf("%w: %w", errCannotRewind, err)
	}
	// The files in pg_wal are from the source, or still this server's own if pg_rewind found nothing
	// to do.
	if err := rw.moveForeignFiles(opt, LocalData{Position: wal.Position{Timeline: opt.Target}}); err != nil {
		return err
	}
	return rw.data.SetBroken(false)
}

// checkpointSource makes the source complete a checkpoint on its timeline. That takes as long as the source needs to write
// its buffers.
func checkpointSource(ctx context.Context, opt RejoinOptions) error {
	opt.tell("waiting for a checkpoint of the primary")
	conn, err := connectSource(ctx, opt)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // all answers have arrived
	var timeline int64
	if _, err = conn.Exec(ctx, "CHECKPOINT"); err == nil {
		err = conn.QueryRow(ctx, "SELECT timeline_id FROM pg_control_checkpoint()").Scan(&timeline)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNoCheckpoint, err)
	}
	if timeline < int64(opt.Target) {
		return fmt.Errorf("%w: its latest checkpoint is on timeline %d, not %s", ErrNoCheckpoint, timeline, opt.Target)
	}
	return nil
}

// recoverSingleUser starts a crashed server in single-user mode, which performs recovery. pg_rewind
// does the same by default. A replica is recovered as a primary, because a standby has no
// single-user mode.
//
// Up to PostgreSQL 15, pg_rewind knows only the timeline of the last checkpoint. So
// recoverSingleUser also recovers a replica that was shut down after it had changed to a newer
// timeline. The parameter end is the end of its WAL.
func (rw *rewinder) recoverSingleUser(ctx context.Context, opt RejoinOptions, c ControlData, end wal.LSN) error {
	if c.State.Clean() && c.Timeline == c.Reached() {
		return nil
	}
	if err := rw.host.cleanUp(""); err != nil { // single-user mode checks postmaster.pid too (PostgresSingleUserMain in postgres.c)
		return err
	}
	for _, signal := range []string{"standby.signal", "recovery.signal"} {
		if err := disk.RemoveFile(filepath.Join(rw.data.Path(), signal)); err != nil && !disk.Gone(err) {
			return err
		}
	}
	args, err := rw.conf.Args()
	if err != nil {
		return err
	}
	// The checkpoints of this run would remove the WAL that pg_rewind is about to read (KeepLogSeg in xlog.c).
	args = append(append([]string{"--single", "-F"}, args...), "-c", "wal_keep_size=1TB", "template1")
	var pid atomic.Int64
	opt.tell("recovering before the rewind")
	defer watch(ctx, func(context.Context) {
		if at := openSegment(pid.Load(), c.SegmentSize); at > c.Redo && at <= end {
			opt.tell("recovering before the rewind: %d of %d MB", megabytes(int64(at-c.Redo)), megabytes(int64(end-c.Redo))) //nolint:gosec // sizes of files
		}
	})()
	cmd := rw.user.Command(ctx, rw.tools.programs.ofData().Program("postgres"), args...)
	if _, err := rw.tools.runCommand(ctx, cmd, func(started int) { pid.Store(int64(started)) }); err != nil {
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
func (rw *rewinder) checkRewound(ctx context.Context, opt RejoinOptions) error {
	if _, err := os.Stat(filepath.Join(rw.data.Path(), "backup_label")); !disk.Gone(err) {
		return err
	}
	now, err := rw.host.localData(ctx)
	if err != nil {
		return err
	}
	if fork, diverged := now.Fork(opt.Target, opt.History); diverged {
		return fmt.Errorf("after pg_rewind the WAL still ends at %s, beyond the fork at %s", now.Position, fork)
	}
	return nil
}
