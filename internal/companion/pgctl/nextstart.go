package pgctl

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// A NextStart describes what a restart of a running server would change.
type NextStart struct {
	StartedAt time.Time // of the running postmaster
	// Pending are the sorted names of the settings that would change, besides Limits. It has
	// server_version if the programs on disk are of another release.
	Pending []string
	// Limits has the settings that a replica needs at least as high as its primary.
	Limits map[string]Limit
}

// A Limit is the value of a setting such as max_connections.
type Limit struct {
	Running    int
	Configured int // by the server's own configuration; Start may have to use its primary's value
}

// pendingSQL lists the settings whose values in the files differ from the running ones. It needs no
// reload, because a query of pg_file_settings updates pending_restart in the session. The flag stays set
// if a line was added and removed again, and is set for lines that the command line overrides
// (ProcessConfigFileInternal in guc-file.l). Recovery targets belong to one start.
const pendingSQL = `
SELECT pg_postmaster_start_time(), current_setting('server_version_num')::int,
       ARRAY(SELECT name FROM pg_settings
              WHERE pending_restart AND source <> 'command line' AND name <> ALL ($1) AND name NOT LIKE 'recovery\_target%'
                AND (source = 'configuration file' OR lower(name) IN (SELECT lower(f.name) FROM pg_file_settings f))),
       (SELECT json_object_agg(n, current_setting(n)::int) FROM unnest($1::text[]) n)`

// NextStart returns what a restart would change. conn must be a superuser's connection to the server.
func (i *Instance) NextStart(ctx context.Context, conn *pgx.Conn) (NextStart, error) {
	limits, err := i.configuredLimits()
	if err != nil {
		return NextStart{}, i.failed(err)
	}
	if _, err := conn.Exec(ctx, "SELECT FROM pg_file_settings"); err != nil {
		return NextStart{}, i.failed(err)
	}
	next := NextStart{Limits: map[string]Limit{}}
	var version int
	var running map[string]int
	if err := conn.QueryRow(ctx, pendingSQL, limitNames()).Scan(&next.StartedAt, &version, &next.Pending, &running); err != nil {
		return NextStart{}, i.failed(err)
	}
	for name, value := range running {
		next.Limits[name] = Limit{Running: value, Configured: limits[name]}
	}
	if installed := i.programs.installed(i.Binaries()); installed != 0 && installed != version {
		next.Pending = append(next.Pending, "server_version")
	}
	slices.Sort(next.Pending)
	return next, nil
}

// limitNames returns the names of the settings in controlNames.
func limitNames() []string { return slices.Collect(maps.Values(controlNames)) }

// configuredLimits returns the limits with which the server would start if it needed none of its primary's.
func (i *Instance) configuredLimits() (map[string]int, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if err := i.loadSettingsLocked(); err != nil {
		return nil, err
	}
	ours, elsewhere, err := i.ownLocked()
	if err != nil {
		return nil, err
	}
	above, err := i.aboveOursLocked()
	limits := map[string]int{}
	for _, name := range limitNames() {
		limits[name] = limitValue(cmp.Or(above[name], ours[name], elsewhere[name], i.defaultSize(name)))
	}
	return limits, err
}

// limitValue parses an integer setting without a unit. It may be octal, hexadecimal or have a fraction
// (parse_int in guc.c). The result is 0 for a value that cannot be parsed.
func limitValue(value string) int {
	if n, err := strconv.ParseInt(strings.TrimSpace(value), 0, 32); err == nil {
		return int(n)
	}
	return int(settingSize(value) + 0.5)
}

// An installation is the version of the program postgres, as long as its file does not change.
type installation struct {
	file    os.FileInfo
	version int
}

// installed returns the version that the programs in b have now; 0 if they do not run.
func (p *programs) installed(b Binaries) int {
	file, err := os.Stat(b.Program("postgres"))
	if err != nil {
		return 0
	}
	p.mu.Lock()
	last := p.last
	p.mu.Unlock()
	if last.file != nil && os.SameFile(last.file, file) && last.file.ModTime().Equal(file.ModTime()) {
		return last.version
	}
	now, err := inspect(b.Dir)
	if err != nil {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last = installation{file, now.Version}
	return now.Version
}

// CheckStart returns an error if the server would not start with the programs and the configuration
// files that are on disk. The server may be running. The program postgres itself checks them,
// because pg_file_settings shows the same error for a wrong value as for one that waits for a restart.
func (i *Instance) CheckStart(ctx context.Context) error {
	b, err := inspect(i.Binaries().Dir)
	if err != nil {
		return fmt.Errorf("the programs in %s cannot be used: %w", b.Dir, err)
	}
	if major := dataMajor(i.cfg.Dir); b.Major() != major {
		return fmt.Errorf("the programs in %s are those of PostgreSQL %d, and the data needs PostgreSQL %d", b.Dir, b.Major(), major)
	}
	if _, err := i.configured(ctx, "max_connections"); err != nil { // a trial would skip a line that is no setting
		return err
	}
	shared, _, err := i.Shared()
	if err != nil {
		return err
	}
	next, err := i.nextSettings(shared)
	if err != nil {
		return i.failed(err)
	}
	if err := cmp.Or(i.checkLogDirectory(next), i.checkSlots(ctx, next)); err != nil {
		return err
	}
	// The running server has the memory for its buffers, and there may be no more.
	out, err := i.trial(ctx, map[string]string{"postgresql.conf": confText(i.forTrial(next))}, []string{"unix_socket_directories=", "shared_buffers=16MB", "huge_pages=off"})
	if err != nil {
		return i.failed(err)
	}
	return judgeTrial(out, parametersPassed, nil)
}
