package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgconf"
	"github.com/heliosdb/helios/internal/relay/walfile"
	"github.com/heliosdb/helios/wal"
)

// A CloneCommand is a program that fills an empty directory with a base backup of the cluster, from any
// source. It runs as the server's user, without a shell.
type CloneCommand struct {
	// Args are the program and its arguments. In them %p is the directory, %s is Source, and %% is a percent
	// sign. A program without a directory is searched among PostgreSQL's programs, and then in $PATH.
	Args   []string
	Source string // connection string of a server of the cluster, without a password
	// Accept is called with the end of the primary's WAL before the copy replaces the server's files. The
	// copy may be far behind that.
	Accept func(primary wal.Position) error
	// Fallback is called if the program fails or its result is not usable. If it returns true, the primary
	// is copied.
	Fallback func(why error) bool
}

// copyByCommand is like copySource, with opt.Command. It checks that the copy can follow the primary.
func (cl *cloner) copyByCommand(ctx context.Context, opt RejoinOptions, p *clonePlan, was LocalData) error {
	if p.spaces > 0 { // the program would write into the directories of the old tablespaces
		return errors.New("it cannot be used for a cluster with tablespaces")
	}
	if err := cl.data.PrepareCopy(&p.Replacement, p.apart); err != nil {
		return err
	}
	copied := p.Swaps[0].New
	if err := cl.runCloneCommand(ctx, opt, p.programs, copied); err != nil {
		return err
	}
	start, size, err := cl.checkCopy(ctx, opt, p.programs, copied)
	if err != nil {
		return err
	}
	conn, err := connectSource(ctx, opt)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // all answers have arrived
	if err := cl.cleanCopy(ctx, conn, copied); err != nil {
		return err
	}
	if err := cl.checkNextWAL(ctx, conn, opt, copied, firstMissing(copied, opt, start, size), size, was); err != nil {
		return err
	}
	var end int64
	if err := conn.QueryRow(ctx, "SELECT (pg_current_wal_flush_lsn() - '0/0')::int8").Scan(&end); err != nil {
		return fmt.Errorf("source: %w", err)
	}
	if err := errors.Join(cl.data.MoveWAL(copied, p.wal), disk.SyncTree(copied)); err != nil {
		return err
	}
	return opt.Command.Accept(wal.Position{Timeline: opt.Target, LSN: wal.LSN(end)})
}

func (cl *cloner) runCloneCommand(ctx context.Context, opt RejoinOptions, programs Binaries, dir string) error {
	fill := strings.NewReplacer("%p", dir, "%s", ForLibpq(opt.Command.Source, programs.Major()), "%%", "%")
	var args []string
	for _, arg := range opt.Command.Args {
		args = append(args, fill.Replace(arg))
	}
	program := args[0]
	if own := programs.Program(program); !strings.Contains(program, "/") && disk.Exists(own) {
		program = own
	}
	program, err := exec.LookPath(program)
	if err != nil {
		return err
	}
	said, err := cl.tools.runTool(ctx, opt.Password, program, nil, args[1:]...)
	exit, failed := errors.AsType[*exec.ExitError](err)
	if !failed {
		return err
	}
	// The error is published, and the output may have credentials for the repository.
	log := filepath.Join(cl.data.State(), cloneLog)
	if err := errors.Join(cl.data.MakeState(), cl.user.WriteFile(log, said+"\n")); err != nil {
		return errors.Join(exit, err)
	}
	return fmt.Errorf("%w; its messages are in %s", exit, log)
}

// cloneLog is the file in the state directory with the standard error of the last clone command that has failed.
const cloneLog = "clone_command.log"

// labelStart matches the lines of backup_label that say where its recovery begins (build_backup_content in
// xlogbackup.c). The name of the file begins with the timeline.
var labelStart = regexp.MustCompile(`^START WAL LOCATION: (\S+) \(file ([0-9A-F]{8})[0-9A-F]{16}\)\nCHECKPOINT LOCATION: (\S+)\n`)

// parseLabel returns the positions at which the recovery of a backup begins, and of its checkpoint.
func parseLabel(label string) (start, checkpoint wal.Position, err error) {
	m := labelStart.FindStringSubmatch(label)
	if m == nil {
		return start, checkpoint, errors.New(backupLabel + " is damaged")
	}
	timeline, _ := strconv.ParseUint(m[2], 16, 32) // it has eight digits
	start.Timeline, checkpoint.Timeline = wal.Timeline(timeline), wal.Timeline(timeline)
	start.LSN, err = wal.ParseLSN(m[1])
	if err == nil {
		checkpoint.LSN, err = wal.ParseLSN(m[3])
	}
	return start, checkpoint, err
}

// checkCopy returns an error unless a directory is a base backup from the history of the primary. It
// returns where the recovery begins.
func (cl *cloner) checkCopy(ctx context.Context, opt RejoinOptions, programs Binaries, dir string) (start wal.Position, size wal.SegmentSize, err error) {
	label, err := os.ReadFile(filepath.Join(dir, backupLabel))
	switch major := datadir.Major(dir); {
	case major == 0:
		return start, 0, errors.New("it has left no data directory in %p")
	case major != programs.Major():
		return start, 0, fmt.Errorf("the copy is of PostgreSQL %d, and the cluster runs %d; make a new backup", major, programs.Major())
	case err != nil: // a copy of the files of a running server is corrupt, and would start nevertheless
		return start, 0, fmt.Errorf("the copy is not a base backup: %w", err)
	case len(datadir.WrittenPlaces(dir)) > 0 || hasContent(filepath.Join(dir, "tablespace_map")):
		return start, 0, errors.New("the copy has tablespaces, or a link for its data or its WAL")
	}
	copied := walReader{dir}
	out, err := cl.user.Output(ctx, programs.Program("pg_controldata"), "--pgdata", dir)
	if err != nil {
		return start, 0, err
	}
	c, err := parseControlData(out)
	if err != nil {
		return start, 0, err
	}
	if c.SystemID != opt.SystemID {
		return start, 0, foreign(c.SystemID, opt.SystemID)
	}
	start, checkpoint, err := parseLabel(string(label))
	if err != nil {
		return start, 0, err
	}
	reached := []wal.Position{checkpoint, c.MinRecovery}
	if c.Checkpoint > checkpoint.LSN { // pgBackRest writes 0/DEAD there
		reached = append(reached, wal.Position{Timeline: c.Timeline, LSN: c.Checkpoint})
	}
	if end, err := copied.walEnd(ctx, c); err == nil { // many backups contain no WAL
		reached = append(reached, end)
	}
	return start, c.SegmentSize, copied.checkHistory(opt, reached)
}

// checkHistory returns an error if one of the server's positions is not in the history of the primary.
func (w walReader) checkHistory(opt RejoinOptions, positions []wal.Position) error {
	for _, p := range positions {
		h, err := w.readHistory(p.Timeline)
		if err != nil {
			return err
		}
		began, _ := opt.History.Begin(p.Timeline)
		if _, diverged := (LocalData{Position: p, History: h}).Fork(opt.Target, opt.History); p.Timeline != 0 && (diverged || p.LSN < began) {
			return fmt.Errorf("the copy has reached %s, which is not in the history of the cluster's timeline %s; make a new backup", p, opt.Target)
		}
	}
	return nil
}

func hasContent(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Size() > 0
}

// cleanCopy makes a copy like one that pg_basebackup has made of the primary. It gets the primary's present
// configuration, because a backup has old rules of access, and the settings of its restore.
func (cl *cloner) cleanCopy(ctx context.Context, conn *pgx.Conn, copied string) error {
	dirs, err := pgconf.ConfigDirs(copied)
	old := pgconf.FilesIn(copied)
	for _, dir := range dirs {
		old = append(old, pgconf.FilesIn(filepath.Join(copied, dir))...)
	}
	for _, name := range []string{recoverySignal, standbySignal, "postmaster.pid", "postmaster.opts"} {
		old = append(old, filepath.Join(copied, name))
	}
	all, _ := os.ReadDir(copied) // ConfigDirs has reported the error
	for _, e := range all {
		if info, err := os.Stat(filepath.Join(copied, e.Name())); err == nil && info.IsDir() && !e.IsDir() {
			old = append(old, filepath.Join(copied, e.Name())) // no file may be replaced through this link
		}
	}
	for _, path := range old {
		err = errors.Join(err, disk.IgnoreGone(disk.RemoveFile(path)))
	}
	if err := errors.Join(err, datadir.DropSlots(copied)); err != nil {
		return err
	}
	rows, err := conn.Query(ctx, confFilesSQL)
	if err != nil {
		return fmt.Errorf("source: %w", err)
	}
	var name string
	var content []byte
	_, err = pgx.ForEachRow(rows, []any{&name, &content}, func() error {
		path := filepath.Join(copied, name)
		if name == datadir.GateFile || !filepath.IsLocal(name) {
			return nil
		}
		return errors.Join(cl.user.MkdirAll(filepath.Dir(path)), cl.user.WriteFile(path, string(content)))
	})
	return err
}

// confFilesSQL reads the files *.conf of a data directory, and of its directories for include_dir. It uses
// the functions that pg_rewind needs.
const confFilesSQL = `WITH top AS MATERIALIZED (SELECT f, (pg_stat_file(f, true)).isdir FROM pg_ls_dir('.', true, false) f),
	dirs AS MATERIALIZED (SELECT f AS d FROM top WHERE isdir AND f !~ '^(pg|(base|global|log|lost\+found)$)')
	SELECT f, pg_read_binary_file(f) FROM (SELECT f FROM top WHERE NOT isdir
		UNION ALL SELECT d || '/' || f FROM dirs, pg_ls_dir(d, true, false) f) files WHERE f ~ '\.conf$'`

// segmentNames returns the names that the segment with a position may have in the primary's history.
func segmentNames(opt RejoinOptions, at wal.LSN, size wal.SegmentSize) (names []string) {
	for _, t := range walfile.TimelinesAt(opt.History, opt.Target, at, int64(size)) {
		names = append(names, size.Name(t, at))
	}
	return names
}

// firstMissing returns the beginning of the first segment that the recovery of a copy needs and does not have.
func firstMissing(copied string, opt RejoinOptions, start wal.Position, size wal.SegmentSize) wal.LSN {
	at := size.Start(start.LSN)
	for slices.ContainsFunc(segmentNames(opt, at, size), func(name string) bool { return disk.Exists(filepath.Join(copied, datadir.WALLink, name)) }) {
		at = size.End(at)
	}
	return at
}

// checkNextWAL returns an error if neither the primary nor the archive has the segment that begins at next.
func (cl *cloner) checkNextWAL(ctx context.Context, conn *pgx.Conn, opt RejoinOptions, copied string, next wal.LSN, size wal.SegmentSize, was LocalData) error {
	names := segmentNames(opt, next, size)
	var kept bool
	err := conn.QueryRow(ctx, `SELECT count(*) > 0 FROM pg_ls_dir('pg_wal', true, false) f WHERE f ~ '^[0-9A-F]{24}$' AND substr(f, 9) <= $1 COLLATE "C"`,
		size.Name(1, next)[8:]).Scan(&kept)
	if err != nil || kept {
		return err
	}
	if was.Empty { // restore_command may need a server in the data directory, and there is no old data to lose
		kept = readBackupConfig(copied).Values()["restore_command"] != ""
	} else if command, _ := cl.conf.RestoreCommand(); command != "" { // an error counts as no command
		const local = "RECOVERYXLOG"                                 // PostgreSQL's own name for this copy
		defer disk.RemoveFile(filepath.Join(cl.pgWAL.Path(), local)) //nolint:errcheck // PostgreSQL removes it too
		kept = slices.ContainsFunc(names, func(name string) bool { return cl.pgWAL.RunCommand(ctx, command, name, local) == nil })
	}
	if !kept {
		return fmt.Errorf("the copy needs the WAL from %s on, which the primary has removed; set a restore_command that returns it, or make a new backup", next)
	}
	return nil
}
