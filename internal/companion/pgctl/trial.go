package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgconf"
	"github.com/heliosdb/helios/internal/companion/pgctl/account"
)

// Trials finds out whether a server would start with a configuration. It is safe for concurrent use.
type Trials struct {
	host     trialHost
	spare    string // Config.Spare
	user     account.User
	programs *programs
	data     *datadir.Dir
	conf     *pgconf.Files
}

// A trialHost is what Trials needs of its server.
type trialHost interface {
	ConnectSafely(ctx context.Context) (*pgx.Conn, error)
	Running() bool
	Status() string
	failed(err error) error
}

// A trial starts the postmaster in an empty directory that has only the server's version and
// pg_control. The postmaster checks its configuration in the usual order (PostmasterMain in
// postmaster.c), until it lacks something that the trial has left out. It never accepts a client,
// and it cannot reach the server's data or WAL.
const (
	// parametersPassed ends a trial without sockets. Before, the postmaster has checked the values and
	// their combinations, loaded libraries and certificates, and allocated shared memory. It has not
	// started another process.
	parametersPassed = "no socket created for listening"
	// hbaPassed ends a trial with a socket. The startup process reports it (ValidateXLOGDirectoryStructure
	// in xlog.c), and starts only after pg_hba.conf was loaded.
	hbaPassed = `required WAL directory "pg_wal" does not exist`
)

// trialSettings keep a trial away from the network and from the server's files, and make its output
// readable. They are on the command line, so PostgreSQL still checks other values for them in the file.
var trialSettings = []string{
	"listen_addresses=", "logging_collector=off", "log_destination=stderr", "log_min_messages=warning",
	"log_line_prefix=", "log_error_verbosity=default", "lc_messages=C",
}

// A RejectedError means that PostgreSQL would not start or work with a configuration. Its text may
// quote values.
type RejectedError struct{ Reason string }

// Error implements error.
func (e *RejectedError) Error() string { return e.Reason }

// TryShared returns a [RejectedError] if the server would not start with these parameters in
// [SharedFile]. It changes nothing, and the server may be running or stopped.
func (t *Trials) TryShared(ctx context.Context, parameters map[string]string) error {
	next, err := t.conf.NextSettings(parameters)
	if err != nil {
		return t.host.failed(err)
	}
	if err := cmp.Or(t.checkLogDirectory(next), t.checkSlots(ctx, next)); err != nil {
		return err
	}
	args := []string{"unix_socket_directories="}
	if t.host.Running() && !t.conf.ChangesBuffers(parameters) { // the running server has the memory, and there may be no more
		args = append(args, "shared_buffers=16MB", "huge_pages=off")
	}
	// A value that another source overrides must be valid too, because that source may go away.
	given := maps.Clone(next)
	maps.Copy(given, parameters)
	all := []map[string]string{given}
	if !maps.Equal(given, next) {
		all = append(all, next)
	}
	for _, settings := range all {
		out, err := t.trial(ctx, map[string]string{"postgresql.conf": pgconf.Text(t.conf.ForTrial(settings))}, args)
		if err != nil {
			return t.host.failed(err)
		}
		if err := judgeTrial(out, parametersPassed, slices.Collect(maps.Keys(parameters))); err != nil {
			return err
		}
	}
	return nil
}

// TryHBA returns a [RejectedError] if the server would not load these lines of pg_hba.conf.
func (t *Trials) TryHBA(ctx context.Context, rules []string) error {
	files := map[string]string{"postgresql.conf": "", "pg_hba.conf": strings.Join(rules, "\n") + "\n"}
	out, err := t.trial(ctx, files, []string{"unix_socket_directories=.", "shared_buffers=1MB", "max_connections=20", "ssl=off"})
	if err != nil {
		return t.host.failed(err)
	}
	return judgeTrial(out, hbaPassed, nil)
}

// checkLogDirectory does what the trial cannot: the logging collector must be able to create its
// file (SysLogger_Start in syslogger.c).
func (t *Trials) checkLogDirectory(settings map[string]string) error {
	on := strings.ToLower(settings["logging_collector"])
	if on == "" || (on != "on" && !strings.ContainsAny(on[:1], "ty1")) { // parse_bool in bool.c
		return nil
	}
	dir := t.conf.InData(cmp.Or(settings["log_directory"], "log"))
	info, err := os.Stat(dir)
	if disk.Gone(err) {
		info, err = os.Stat(filepath.Dir(dir))
	}
	if err != nil || !info.IsDir() || !t.user.MayWrite(info) {
		return &RejectedError{"the logging collector cannot create files in log_directory"}
	}
	return nil
}

// checkSlots does what the trial cannot: the settings must permit the replication slots of the
// server (RestoreSlotFromDisk in slot.c).
func (t *Trials) checkSlots(ctx context.Context, settings map[string]string) error {
	slots, err := os.ReadDir(filepath.Join(t.data.Path(), "pg_replslot"))
	if err != nil || len(slots) == 0 {
		return t.host.failed(disk.IgnoreGone(err))
	}
	if most, err := strconv.Atoi(settings["max_replication_slots"]); err == nil && most < len(slots) {
		return &RejectedError{fmt.Sprintf("the server has %d replication slots, more than max_replication_slots", len(slots))}
	}
	if strings.EqualFold(settings["wal_level"], "logical") || t.host.Status() != "ready" {
		return nil
	}
	conn, err := t.host.ConnectSafely(ctx)
	if err != nil {
		return nil // the new parameters may be the remedy for a server that refuses sessions
	}
	defer conn.Close(ctx) //nolint:errcheck // the answer has arrived
	var names string
	err = conn.QueryRow(ctx, `SELECT coalesce(string_agg(slot_name, ', '), '') FROM pg_replication_slots
		WHERE slot_type = 'logical' AND NOT temporary AND current_setting('wal_level') = 'logical'`).Scan(&names)
	if err == nil && names != "" {
		return &RejectedError{"wal_level must be logical while these logical slots exist: " + names}
	}
	return t.host.failed(err)
}

// trial runs a trial with the given files and settings, and returns its output.
func (t *Trials) trial(ctx context.Context, files map[string]string, settings []string) (out string, err error) {
	dir, drop, err := datadir.MakeScratch(t.spare, "trial")
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, drop()) }()
	err = t.user.Own(dir)
	for _, sub := range []string{"global", "pg_notify", "pg_dynshmem", "pg_stat_tmp", "base", "pg_tblspc"} {
		err = errors.Join(err, t.user.Mkdir(filepath.Join(dir, sub)))
	}
	files[pgconf.AutoConf], files["pg_ident.conf"] = "", ""
	for _, name := range []string{datadir.VersionFile, "global/pg_control"} {
		content, readErr := os.ReadFile(filepath.Join(t.data.Path(), name))
		files[name], err = string(content), errors.Join(err, readErr)
	}
	for name, text := range files {
		err = errors.Join(err, t.user.Replace(filepath.Join(dir, name), strings.NewReader(text), 0o600, false))
	}
	if err != nil {
		return "", err
	}
	args := []string{"-D", dir}
	for _, setting := range slices.Concat(trialSettings, settings) {
		args = append(args, "-c", setting)
	}
	output, err := t.user.Command(ctx, t.programs.ofData().Program("postgres"), args...).CombinedOutput()
	if ctx.Err() != nil || len(output) == 0 {
		return "", fmt.Errorf("PostgreSQL has not finished the check: %w", cmp.Or(context.Cause(ctx), err))
	}
	return strings.ReplaceAll(string(output), dir+"/", ""), nil
}

// trialLine matches a line of a trial's output. Only lines from before the configuration is loaded
// have a prefix.
var trialLine = regexp.MustCompile(`^(?:.*? \[\d+\] )?(?:(LOG|WARNING|FATAL|PANIC|DETAIL|HINT|CONTEXT):  |postgres: )(.*)`)

// trialNoise matches the lines that say nothing about the cause of a failure.
var trialNoise = regexp.MustCompile(`^(starting PostgreSQL|listening on|database system|configuration file .* contains errors|` +
	`skipping missing configuration file|could not load .*pg_hba.conf|hostssl record cannot match|Set "?ssl = on|` + parametersPassed + `)`)

// judgeTrial returns a RejectedError unless the trial has come as far as the message passed. A library
// only warns about a wrong value for one of its parameters (define_custom_variable in guc.c), so
// warnings about the given names count too.
func judgeTrial(out, passed string, names []string) error {
	var reasons []string
	reached, warned := false, false
	for line := range strings.Lines(out) {
		m := trialLine.FindStringSubmatch(strings.TrimSpace(line))
		if m == nil {
			continue
		}
		level, text := m[1], m[2]
		reached = reached || (level == "FATAL" && text == passed)
		warned = warned || (level == "WARNING" && slices.ContainsFunc(names, func(name string) bool {
			return strings.Contains(strings.ToLower(text), `"`+name+`"`)
		}))
		if !trialNoise.MatchString(text) && level != "CONTEXT" {
			text, _, _ = strings.Cut(text, ` in file "postgresql.conf"`)
			reasons = append(reasons, text)
		}
	}
	if reached && !warned {
		return nil
	}
	return &RejectedError{cmp.Or(strings.Join(reasons, "; "), "PostgreSQL has ended without a reason")}
}

// CheckStart returns an error if the server would not start with the programs and the configuration
// files that are on disk. The server may be running. The program postgres itself checks them,
// because pg_file_settings shows the same error for a wrong value as for one that waits for a restart.
func (t *Trials) CheckStart(ctx context.Context) error {
	b, err := inspect(t.programs.ofData().Dir)
	if err != nil {
		return fmt.Errorf("the programs in %s cannot be used: %w", b.Dir, err)
	}
	if major := t.data.Major(); b.Major() != major {
		return fmt.Errorf("the programs in %s are those of PostgreSQL %d, and the data needs PostgreSQL %d", b.Dir, b.Major(), major)
	}
	if _, err := t.conf.Configured(ctx, "max_connections"); err != nil { // a trial would skip a line that is no setting
		return err
	}
	shared, _, err := t.conf.Shared()
	if err != nil {
		return err
	}
	next, err := t.conf.NextSettings(shared)
	if err != nil {
		return t.host.failed(err)
	}
	if err := cmp.Or(t.checkLogDirectory(next), t.checkSlots(ctx, next)); err != nil {
		return err
	}
	// The running server has the memory for its buffers, and there may be no more.
	out, err := t.trial(ctx, map[string]string{"postgresql.conf": pgconf.Text(t.conf.ForTrial(next))}, []string{"unix_socket_directories=", "shared_buffers=16MB", "huge_pages=off"})
	if err != nil {
		return t.host.failed(err)
	}
	return judgeTrial(out, parametersPassed, nil)
}
