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
)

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
func (i *Instance) TryShared(ctx context.Context, parameters map[string]string) error {
	next, err := i.nextSettings(parameters)
	if err != nil {
		return i.failed(err)
	}
	if err := cmp.Or(i.checkLogDirectory(next), i.checkSlots(ctx, next)); err != nil {
		return err
	}
	args := []string{"unix_socket_directories="}
	if i.Running() && !i.changesBuffers(parameters) { // the running server has the memory, and there may be no more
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
		out, err := i.trial(ctx, map[string]string{"postgresql.conf": confText(i.forTrial(settings))}, args)
		if err != nil {
			return i.failed(err)
		}
		if err := judgeTrial(out, parametersPassed, slices.Collect(maps.Keys(parameters))); err != nil {
			return err
		}
	}
	return nil
}

// TryHBA returns a [RejectedError] if the server would not load these lines of pg_hba.conf.
func (i *Instance) TryHBA(ctx context.Context, rules []string) error {
	files := map[string]string{"postgresql.conf": "", "pg_hba.conf": strings.Join(rules, "\n") + "\n"}
	out, err := i.trial(ctx, files, []string{"unix_socket_directories=.", "shared_buffers=1MB", "max_connections=20", "ssl=off"})
	if err != nil {
		return i.failed(err)
	}
	return judgeTrial(out, hbaPassed, nil)
}

// nextSettings returns the settings of the next start if SharedFile had the given parameters.
func (i *Instance) nextSettings(parameters map[string]string) (map[string]string, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if err := i.loadSettingsLocked(); err != nil {
		return nil, err
	}
	path, err := i.configFileLocked()
	if err != nil {
		return nil, err
	}
	above, err := i.aboveOursLocked()
	if err != nil {
		return nil, err
	}
	set := map[string]string{}
	readConfFile(path, set, SharedFile)
	maps.Copy(set, parameters)
	for name, ours := range i.settings {
		switch {
		case slices.Contains(raisedSettings, name):
			set[name] = larger(ours, set[name])
		case name != keepSetting:
			set[name] = ours
		}
	}
	maps.Copy(set, above)
	return set, nil
}

// forTrial returns settings that work in the directory of a trial.
func (i *Instance) forTrial(settings map[string]string) map[string]string {
	set := map[string]string{"ssl_cert_file": "server.crt", "ssl_key_file": "server.key"}
	maps.Copy(set, settings)
	for name, value := range set {
		switch {
		case slices.Contains(placeSettings, name):
			delete(set, name)
		case strings.HasPrefix(name, "ssl_") && (strings.HasSuffix(name, "_file") || strings.HasSuffix(name, "_dir")) && value != "":
			set[name] = i.inData(value)
		}
	}
	// Without one of these libraries the server would start, but refuse every session.
	if session := set["session_preload_libraries"]; session != "" {
		set["shared_preload_libraries"] = strings.TrimPrefix(set["shared_preload_libraries"]+","+session, ",")
	}
	return set
}

// changesBuffers reports whether the parameters ask for other shared buffers than SharedFile does.
func (i *Instance) changesBuffers(parameters map[string]string) bool {
	now, own, err := i.Shared()
	return err != nil || !own || slices.ContainsFunc([]string{"shared_buffers", "huge_pages", "huge_page_size"}, func(name string) bool {
		return now[name] != parameters[name]
	})
}

// checkLogDirectory does what the trial cannot: the logging collector must be able to create its
// file (SysLogger_Start in syslogger.c).
func (i *Instance) checkLogDirectory(settings map[string]string) error {
	on := strings.ToLower(settings["logging_collector"])
	if on == "" || (on != "on" && !strings.ContainsAny(on[:1], "ty1")) { // parse_bool in bool.c
		return nil
	}
	dir := i.inData(cmp.Or(settings["log_directory"], "log"))
	info, err := os.Stat(dir)
	if gone(err) {
		info, err = os.Stat(filepath.Dir(dir))
	}
	if err != nil || !info.IsDir() || !i.user.MayWrite(info) {
		return &RejectedError{"the logging collector cannot create files in log_directory"}
	}
	return nil
}

// checkSlots does what the trial cannot: the settings must permit the replication slots of the
// server (RestoreSlotFromDisk in slot.c).
func (i *Instance) checkSlots(ctx context.Context, settings map[string]string) error {
	slots, err := os.ReadDir(filepath.Join(i.cfg.Dir, "pg_replslot"))
	if err != nil || len(slots) == 0 {
		return i.failed(ignoreGone(err))
	}
	if most, err := strconv.Atoi(settings["max_replication_slots"]); err == nil && most < len(slots) {
		return &RejectedError{fmt.Sprintf("the server has %d replication slots, more than max_replication_slots", len(slots))}
	}
	if strings.EqualFold(settings["wal_level"], "logical") || i.Status() != "ready" {
		return nil
	}
	conn, err := i.ConnectSafely(ctx)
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
	return i.failed(err)
}

// trial runs a trial with the given files and settings, and returns its output.
func (i *Instance) trial(ctx context.Context, files map[string]string, settings []string) (out string, err error) {
	dir, err := os.MkdirTemp(i.cfg.Spare, "trial")
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	err = i.user.Own(dir)
	for _, sub := range []string{"global", "pg_notify", "pg_dynshmem", "pg_stat_tmp", "base", "pg_tblspc"} {
		err = errors.Join(err, i.user.Mkdir(filepath.Join(dir, sub)))
	}
	files[autoConf], files["pg_ident.conf"] = "", ""
	for _, name := range []string{versionFile, "global/pg_control"} {
		content, readErr := os.ReadFile(filepath.Join(i.cfg.Dir, name))
		files[name], err = string(content), errors.Join(err, readErr)
	}
	for name, text := range files {
		err = errors.Join(err, i.user.Replace(filepath.Join(dir, name), strings.NewReader(text), 0o600, false))
	}
	if err != nil {
		return "", err
	}
	args := []string{"-D", dir}
	for _, setting := range slices.Concat(trialSettings, settings) {
		args = append(args, "-c", setting)
	}
	output, err := i.user.Command(ctx, i.Binaries().Program("postgres"), args...).CombinedOutput()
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
	`could not load .*pg_hba.conf|hostssl record cannot match|Set "?ssl = on|` + parametersPassed + `)`)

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
