package pgctl

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgconf"
	"github.com/heliosdb/helios/internal/companion/pgctl/account"
	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
	"github.com/heliosdb/helios/internal/companion/restorecmd"
)

// A restorer makes a restored backup the primary of a new cluster.
type restorer struct {
	host restoreHost

	log, socketDir, original string            // as in Config
	base                     map[string]string // the result of Config.baseSettings

	user     account.User
	programs *programs
	data     *datadir.Dir
	conf     *pgconf.Files
	tools    *toolRunner
}

// A restoreHost is what a restorer needs of its server.
type restoreHost interface {
	ControlData(ctx context.Context) (ControlData, error)
	Running() bool
	current() *postmaster.Process
	cleanUp(sockets string) error
}

// A Renewal is what a restored backup gets in place of the identity of its source.
type Renewal struct {
	Settings   map[string]string // as for Configure; they must name a socket directory, unless the Config does
	Statements []string          // run in the database postgres; they must be repeatable, and contain no line break
	// Edits change the text of files in the data directory, by name. They must be repeatable.
	Edits map[string]func(text string) string
	// Progress is called during a long recovery, with the last line of the server's log. It may be nil.
	Progress func(line string)
}

// Renewed describes the result of [Instance.Renew]. The texts are "" if they are not known.
type Renewed struct {
	LastCommit    string // time of the last transaction that the recovery has replayed
	Subscriptions string // names of the subscriptions that were disabled
}

// recovered is the content of renewalFile once the data is complete and the server is shut down.
const recovered = "recovered\n"

// Renew makes a restored backup the stopped primary of a new cluster. It completes the recovery, during
// which the server accepts no connections. It removes the settings that [Instance.Backup] names and all
// replication slots, disables subscriptions, and gives the data a new system identifier.
//
// Renew may be repeated after an error or a crash at any point. [IsBackup] is true until it has succeeded.
func (i *Instance) Renew(ctx context.Context, r Renewal) (Renewed, error) {
	if _, err := i.Adopt(ctx); err != nil {
		return Renewed{}, err
	}
	if found := i.Backup().Problems; len(found) > 0 {
		return Renewed{}, i.failed(fmt.Errorf("%s; %s", found[0].What, found[0].Hint))
	}
	i.control.Lock()
	defer i.control.Unlock()
	done, err := i.restorer.renew(ctx, r)
	return done, i.failed(err)
}

func (rs *restorer) renew(ctx context.Context, r Renewal) (done Renewed, err error) {
	record := filepath.Join(rs.data.Path(), renewalFile)
	stage, _ := os.ReadFile(record) // the file is missing at the first attempt
	// Since the last attempt, an operator may have started the server or restored it again.
	if string(stage) != recovered || rs.host.Running() || disk.HasEntry(rs.data.Path(), backupLabel) {
		if err := rs.writeDurably(renewalFile, ""); err != nil {
			return done, err
		}
		if done, err = rs.completeData(ctx, r); err != nil {
			return done, err
		}
		if err := rs.writeDurably(renewalFile, recovered); err != nil {
			return done, err
		}
	}
	if err := rs.renewSystemID(ctx); err != nil {
		return done, err
	}
	for name, edit := range r.Edits {
		if err := rs.user.Edit(filepath.Join(rs.data.Path(), name), edit); err != nil {
			return done, err
		}
	}
	// The server has no earlier configuration to which Withdraw could return it.
	if err := errors.Join(disk.IgnoreGone(disk.RemoveFile(rs.original)), rs.conf.Reset(r.Settings)); err != nil {
		return done, err
	}
	for _, name := range []string{usedLabel, limitsFile} {
		err = errors.Join(err, disk.IgnoreGone(disk.RemoveFile(filepath.Join(rs.data.Path(), name))))
	}
	return done, errors.Join(err, disk.RemoveFile(record), disk.SyncDir(rs.data.Path()))
}

// completeData recovers the backup and runs the statements. The server is then shut down cleanly.
func (rs *restorer) completeData(ctx context.Context, r Renewal) (done Renewed, err error) {
	if p := rs.host.current(); p != nil { // the recovery continues from its last restartpoint
		if err := p.Stop(ctx, Fast.signal()); err != nil {
			return done, err
		}
	}
	// A standby would wait for more WAL for ever. The signal is renamed first, because it wins over the other.
	if err := disk.IgnoreGone(disk.RenameFile(filepath.Join(rs.data.Path(), standbySignal), filepath.Join(rs.data.Path(), recoverySignal))); err != nil {
		return done, err
	}
	if err := errors.Join(rs.dropSource(), datadir.DropSlots(rs.data.Path())); err != nil {
		return done, err
	}
	done.LastCommit, err = rs.recoverWithLimits(ctx, r)
	if err != nil {
		return done, err
	}
	if err := rs.dropLines(recoverySettings); err != nil {
		return done, err
	}
	// A subscription would take the changes that are meant for the source from the publisher's slot. ALTER
	// SUBSCRIPTION would need a session in each database; it changes the same column.
	statements := append([]string{`DO $$ DECLARE names text; BEGIN ` +
		`WITH s AS (UPDATE pg_subscription SET subenabled = false WHERE subenabled RETURNING subname) SELECT string_agg(subname, ', ') INTO names FROM s; ` +
		`IF names IS NOT NULL THEN RAISE WARNING 'disabled subscriptions: %', names; END IF; END $$`}, r.Statements...)
	args := append([]string{"--single", "-D", rs.data.Path()}, settingArgs(map[string]string{
		"exit_on_error": "on", "search_path": "pg_catalog", "default_transaction_read_only": "off", "log_destination": "stderr",
		"log_statement": "none", "log_min_duration_statement": "-1", "log_min_error_statement": "panic", "log_min_messages": "warning",
	})...)
	said, err := rs.tools.runTool(ctx, "", rs.programs.ofData().Program("postgres"), strings.NewReader(strings.Join(statements, "\n")+"\n"), append(args, "postgres")...)
	done.Subscriptions = lastMatch(disabledLine, said)
	return done, err
}

var (
	disabledLine   = regexp.MustCompile(`disabled subscriptions: (.*)`)
	lastCommitLine = regexp.MustCompile(`last completed transaction was at log time (.*)`) // PerformWalRecovery in xlogrecovery.c
)

func lastMatch(pattern *regexp.Regexp, text string) string {
	all := pattern.FindAllStringSubmatch(text, -1)
	if len(all) == 0 {
		return ""
	}
	return all[len(all)-1][1]
}

// settingArgs returns settings as arguments of the postgres program.
func settingArgs(settings map[string]string) (args []string) {
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		args = append(args, "-c", name+"="+settings[name])
	}
	return args
}

func (rs *restorer) recoverySockets(r Renewal) string {
	return cmp.Or(rs.socketDir, r.Settings["unix_socket_directories"])
}

// recoveryCommand returns the server that recovers a backup. Single-user mode is not suitable: it makes no
// restartpoints, so pg_wal would grow to the size of all WAL.
func (rs *restorer) recoveryCommand(r Renewal) *exec.Cmd {
	settings := maps.Clone(rs.base)
	maps.Copy(settings, map[string]string{
		"listen_addresses": "", "unix_socket_directories": rs.recoverySockets(r),
		"recovery_target_action": "promote",
		// Without hot standby the server does not insist on the limits of its source (CheckRequiredParameterValues in
		// xlogrecovery.c), and is ready only after the recovery. No subscription or scheduler may start then.
		"hot_standby": "off", "max_worker_processes": "0", "autovacuum": "off",
		"logging_collector": "off", "log_destination": "stderr", "lc_messages": "C", "log_min_messages": "warning",
	})
	// An archive recovery needs a command, and reads pg_wal if that fails.
	command := cmp.Or(readBackupConfig(rs.data.Path()).Values()[restorecmd.Setting], "exit 1")
	settings[restorecmd.Setting] = rs.notingLimits(restorecmd.Escape(restorecmd.Setting, command))
	cmd := exec.Command(rs.programs.ofData().Program("postgres"), append([]string{"-D", rs.data.Path()}, settingArgs(settings)...)...) //nolint:noctx // it is stopped in order
	rs.user.Prepare(cmd)
	return cmd
}

// recoverBackup runs the server until its recovery has ended, and stops it. The server ends with this
// process. The result is the time of the last transaction, if the log has it.
func (rs *restorer) recoverBackup(ctx context.Context, r Renewal) (lastCommit string, err error) {
	if rs.socketDir != "" {
		err = rs.user.Mkdir(rs.socketDir)
	}
	if err := errors.Join(err, rs.host.cleanUp(rs.recoverySockets(r))); err != nil {
		return "", err
	}
	log, err := os.OpenFile(rs.log, os.O_CREATE|os.O_APPEND|os.O_RDWR, 0o600)
	if err != nil {
		return "", err
	}
	defer log.Close() //nolint:errcheck // nothing was written to it
	from, err := log.Seek(0, io.SeekEnd)
	if err != nil {
		return "", err
	}
	cmd := rs.recoveryCommand(r)
	cmd.Stdout, cmd.Stderr = log, log
	p, err := postmaster.Start(cmd, Immediate.signal())
	if err != nil {
		return "", err
	}
	err = rs.awaitRecovery(ctx, p, func() {
		if r.Progress != nil {
			r.Progress(lastLines(endOfLog(log, from), 1))
		}
	})
	if err == nil {
		err = p.Stop(ctx, Fast.signal())
	}
	if p.Alive() {
		err = errors.Join(err, p.Kill())
	}
	text := endOfLog(log, from)
	if errors.Is(err, postmaster.ErrStopped) {
		err = rs.explainRecovery(text)
	}
	// Later starts must not take their command line from this one.
	return lastMatch(lastCommitLine, text), errors.Join(err, disk.IgnoreGone(disk.RemoveFile(filepath.Join(rs.data.Path(), "postmaster.opts"))))
}

// progressInterval is the time between two calls of Renewal.Progress.
const progressInterval = 10 * time.Second

// awaitRecovery waits until p is ready. The error is [postmaster.ErrStopped] if p ends first.
func (rs *restorer) awaitRecovery(ctx context.Context, p *postmaster.Process, progress func()) error {
	look, report := time.NewTicker(20*time.Millisecond), time.NewTicker(progressInterval)
	defer look.Stop()
	defer report.Stop()
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-p.Done():
			return postmaster.ErrStopped
		case <-report.C:
			progress()
		case <-look.C:
			lock, ok, err := postmaster.ReadLockFile(rs.data.Path())
			writtenByP := ok && err == nil && lock.PID == p.PID()
			if writtenByP && lock.Status == "ready" {
				return nil
			}
		}
	}
}

// endOfLog returns the last 64 kB of a log, but nothing before the offset from.
func endOfLog(log *os.File, from int64) string {
	const most = 64 << 10
	if info, err := log.Stat(); err == nil {
		from = max(from, info.Size()-most)
	}
	text, _ := io.ReadAll(io.NewSectionReader(log, from, most)) // the text only explains a result
	return string(bytes.TrimSpace(text))
}

func lastLines(text string, n int) string {
	lines := strings.Split(text, "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

// explainRecovery returns the error for a recovery that has failed with this log. The messages are those
// of xlogrecovery.c, and of xlog.c before PostgreSQL 15.
func (rs *restorer) explainRecovery(log string) error {
	target, what := readBackupConfig(rs.data.Path()).target(), "the recovery of the backup has failed; correct the cause, and start again"
	switch {
	case strings.Contains(log, "recovery ended before configured recovery target was reached"):
		what = fmt.Sprintf("the recovery has not reached %s: the WAL ends before it, with its last commit at %s; "+
			"if the archive has more, repair restore_command and start again; otherwise restore the backup with an earlier target, or none",
			target, cmp.Or(lastMatch(lastCommitLine, log), "an unknown time"))
	case strings.Contains(log, "requested recovery stop point is before consistent recovery point"):
		what = fmt.Sprintf("%s is before the end of the backup, or before WAL that was replayed already; restore an earlier backup", target)
	}
	return fmt.Errorf("%s; %s ends with:\n%s", what, rs.log, lastLines(log, 12))
}

// writeDurably writes a file in the data directory, and flushes it.
func (rs *restorer) writeDurably(name, text string) error {
	return errors.Join(rs.user.Replace(filepath.Join(rs.data.Path(), name), strings.NewReader(text), 0o600, true), disk.SyncDir(rs.data.Path()))
}
