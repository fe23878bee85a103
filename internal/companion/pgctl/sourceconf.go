package pgctl

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgconf"
)

// A sourceConfig is the configuration of a source, if it is outside the source's data directory, as
// on Debian. A base backup does not contain it.
type sourceConfig struct {
	settings  map[string]string
	hba, user string // pg_hba.conf and pg_ident.conf
}

// notCopied are settings that a new replica must not take from its source: they name a place or
// belong to the companion.
var notCopied = slices.Concat(pgconf.PlaceSettings, pgconf.CompanionSettings, pgconf.GateSettings)

// configInsideQuery asks whether postgresql.conf is in the data directory. Only some roles can see
// its path. For other roles the query looks for the file in the data directory.
const configInsideQuery = `SELECT coalesce(
	(SELECT c.setting = d.setting || '/postgresql.conf' FROM pg_settings c, pg_settings d WHERE c.name = 'config_file' AND d.name = 'data_directory'),
	(pg_stat_file('postgresql.conf', true)).size IS NOT NULL)`

// querySourceConfig returns the configuration of the source, or nil if it is in the data directory.
func querySourceConfig(ctx context.Context, conn *pgx.Conn) (*sourceConfig, error) {
	var inside bool
	if err := conn.QueryRow(ctx, configInsideQuery).Scan(&inside); err != nil || inside {
		return nil, err
	}
	c := &sourceConfig{settings: map[string]string{}}
	rows, err := conn.Query(ctx, `SELECT name, current_setting(name) FROM pg_settings
		WHERE source IN ('configuration file', 'command line') AND context <> 'internal' AND name <> ALL($1)
		  AND coalesce(sourcefile, '') NOT LIKE '%/' || $2`, notCopied, pgconf.SharedFile)
	if err != nil {
		return nil, err
	}
	var name, value string
	if _, err = pgx.ForEachRow(rows, []any{&name, &value}, func() error {
		c.settings[name] = value
		return nil
	}); err != nil {
		return nil, err
	}
	err = conn.QueryRow(ctx, `SELECT convert_from(pg_read_binary_file(current_setting('hba_file')), 'UTF8'),
		convert_from(pg_read_binary_file(current_setting('ident_file')), 'UTF8')`).Scan(&c.hba, &c.user)
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok && refused.Code == "42501" {
		user := pgx.Identifier{conn.Config().User}.Sanitize()
		return nil, fmt.Errorf("the configuration of the source is outside its data directory, and %s may not read it: %w; "+
			"run on the source: GRANT pg_read_all_settings, pg_read_server_files TO %[1]s", user, err)
	}
	return c, err
}

// text returns postgresql.conf for this machine. A setting becomes a comment if it names a file or
// directory that does not exist here. If one of the TLS files is missing, the setting ssl becomes a
// comment too.
func (c *sourceConfig) text() string {
	var b strings.Builder
	b.WriteString("# Copied from the source, whose configuration is outside its data directory.\n")
	missing := func(name string) bool {
		value := c.settings[name]
		isPath := strings.HasSuffix(name, "_file") || strings.HasSuffix(name, "_directory")
		return isPath && filepath.IsAbs(value) && !disk.Exists(value)
	}
	lacksTLSFile := missing("ssl_cert_file") || missing("ssl_key_file") || missing("ssl_ca_file")
	for line := range strings.Lines(pgconf.Text(c.settings)) {
		name, _ := pgconf.ParseSetting(line)
		if missing(name) || (name == "ssl" && lacksTLSFile) {
			b.WriteString("# not on this machine: ")
		}
		b.WriteString(line)
	}
	return b.String()
}
