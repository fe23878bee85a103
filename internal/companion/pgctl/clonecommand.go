package pgctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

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
func (i *Instance) copyByCommand(ctx context.Context, opt RejoinOptions, p *clonePlan, was LocalData) error {
	if p.spaces > 0 { // the program would write into the directories of the old tablespaces
		return errors.New("it cannot be used for a cluster with tablespaces")
	}
	if err := i.prepareCopy(&p.replacement, p.apart); err != nil {
		return err
	}
	copied := p.Swaps[0].New
	if err := i.runCloneCommand(ctx, opt, p.programs, copied); err != nil {
		return err
	}
	start, size, err := i.checkCopy(ctx, opt, p.programs, copied)
	if err != nil {
		return err
	}
	conn, err := connectSource(ctx, opt)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // all answers have arrived
	if err := i.cleanCopy(ctx, conn, copied); err != nil {
		return err
	}
	if err := i.checkNextWAL(ctx, conn, opt, copied, firstMissing(copied, opt, start, size), size, was); err != nil {
		return err
	}
	var end int64
	if err := conn.QueryRow(ctx, "SELECT (pg_current_wal_flush_lsn() - '0/0')::int8").Scan(&end); err != nil {
		return fmt.Errorf("source: %w", err)
	}
	if err := errors.Join(i.moveWAL(copied, p.wal), syncTree(copied)); err != nil {
		return err
	}
	return opt.Command.Accept(wal.Position{Timeline: opt.Target, LSN: wal.LSN(end)})
}

func (i *Instance) runCloneCommand(ctx context.Context, opt RejoinOptions, programs Binaries, dir string) error {
	fill := strings.NewReplacer("%p", dir, "%s", opt.Command.Source, "%%", "%")
	var args []string
	for _, arg := range opt.Command.Args {
		args = append(args, fill.Replace(arg))
	}
	program := args[0]
	if own := programs.Program(program); !strings.Contains(program, "/") && exists(own) {
		program = own
	}
	program, err := exec.LookPath(program)
	if err != nil {
		return err
	}
	if _, err = i.runTool(ctx, opt.Password, program, nil, args[1:]...); err != nil && ctx.Err() == nil {
		return errors.New(Override{Value: lastLines(err.Error(), 12)}.Shown())
	}
	return err
}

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
func (i *Instance) checkCopy(ctx context.Context, opt RejoinOptions, programs Binaries, dir string) (start wal.Position, size wal.SegmentSize, err error) {
	label, err := os.ReadFile(filepath.Join(dir, backupLabel))
	switch major := dataMajor(dir); {
	case major == 0:
		return start, 0, errors.New("it has left no data directory in %p")
	case major != programs.Major():
		return start, 0, fmt.Errorf("the copy is of PostgreSQL %d, and the cluster runs %d; make a new backup", major, programs.Major())
	case err != nil: // a copy of the files of a running server is corrupt, and would start nevertheless
		return start, 0, fmt.Errorf("the copy is not a base backup: %w", err)
	case len(linksOf(dir)) > 0 || hasContent(filepath.Join(dir, "tablespace_map")):
		return start, 0, errors.New("the copy has tablespaces, or a link for pg_wal")
	}
	copied := &Instance{cfg: Config{Name: "the copy", Dir: dir}, user: i.user}
	out, err := i.user.Output(ctx, programs.Program("pg_controldata"), "--pgdata", dir)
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
func (i *Instance) checkHistory(opt RejoinOptions, positions []wal.Position) error {
	for _, p := range positions {
		h, err := i.readHistory(p.Timeline)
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
func (i *Instance) cleanCopy(ctx context.Context, conn *pgx.Conn, copied string) error {
	dirs, err := configDirs(copied)
	old := confFilesIn(copied)
	for _, dir := range dirs {
		old = append(old, confFilesIn(filepath.Join(copied, dir))...)
	}
	for _, name := range []string{recoverySignal, standbySignal, "postmaster.pid", "postmaster.opts"} {
		old = append(old, filepath.Join(copied, name))
	}
	for _, path := range old {
		err = errors.Join(err, ignoreGone(os.Remove(path)))
	}
	if err := errors.Join(err, emptyDir(filepath.Join(copied, "pg_replslot"))); err != nil {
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
		if name == gateFile || !filepath.IsLocal(name) {
			return nil
		}
		return errors.Join(i.user.MkdirAll(filepath.Dir(path)), i.user.WriteFile(path, string(content)))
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
	for slices.ContainsFunc(segmentNames(opt, at, size), func(name string) bool { return exists(filepath.Join(copied, walLink, name)) }) {
		at = size.End(at)
	}
	return at
}

// checkNextWAL returns an error if neither the primary nor the archive has the segment that begins at next.
func (i *Instance) checkNextWAL(ctx context.Context, conn *pgx.Conn, opt RejoinOptions, copied string, next wal.LSN, size wal.SegmentSize, was LocalData) error {
	names := segmentNames(opt, next, size)
	var kept bool
	err := conn.QueryRow(ctx, `SELECT count(*) > 0 FROM pg_ls_dir('pg_wal', true, false) f WHERE f ~ '^[0-9A-F]{24}$' AND substr(f, 9) <= $1 COLLATE "C"`,
		size.Name(1, next)[8:]).Scan(&kept)
	if err != nil || kept {
		return err
	}
	if was.Empty { // restore_command may need a server in the data directory, and there is no old data to lose
		kept = readBackupConfig(copied).values()["restore_command"] != ""
	} else if command, _ := i.configured(ctx, "restore_command"); command != "" { // an error counts as no command
		const local = "RECOVERYXLOG"                      // PostgreSQL's own name for this copy
		defer os.Remove(filepath.Join(i.WALDir(), local)) //nolint:errcheck // PostgreSQL removes it too
		kept = slices.ContainsFunc(names, func(name string) bool { return i.runWALCommand(ctx, command, name, local) == nil })
	}
	if !kept {
		return fmt.Errorf("the copy needs the WAL from %s on, which the primary has removed; set a restore_command that returns it, or make a new backup", next)
	}
	return nil
}

// moveWAL moves the WAL of a copy to another directory, which may be on another volume, and links it.
// It does nothing if that directory is "".
func (i *Instance) moveWAL(copied, to string) error {
	if to == "" {
		return nil
	}
	from := filepath.Join(copied, walLink)
	err := filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
		target := to + strings.TrimPrefix(path, from)
		if err != nil {
			return err
		}
		if entry.IsDir() {
			return i.user.Mkdir(target)
		}
		return i.copyFile(target, path)
	})
	if err != nil {
		return err
	}
	return errors.Join(syncTree(to), os.RemoveAll(from), os.Symlink(to, from))
}

// syncTree flushes all files below a directory to disk. A program of the operator may not have done so.
func syncTree(dir string) error {
	return filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || (!entry.IsDir() && !entry.Type().IsRegular()) {
			return err
		}
		return syncDir(path)
	})
}
