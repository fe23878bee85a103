package pgctl

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/pgconf"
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
	limits, err := i.conf.ConfiguredLimits()
	if err != nil {
		return NextStart{}, i.failed(err)
	}
	if _, err := conn.Exec(ctx, "SELECT FROM pg_file_settings"); err != nil {
		return NextStart{}, i.failed(err)
	}
	next := NextStart{Limits: map[string]Limit{}}
	var version int
	var running map[string]int
	if err := conn.QueryRow(ctx, pendingSQL, pgconf.LimitNames()).Scan(&next.StartedAt, &version, &next.Pending, &running); err != nil {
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
