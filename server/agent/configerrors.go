package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// settingsLimit is how long a promotion waits until the server has loaded its settings.
const settingsLimit = 3 * time.Second

// ensureGate writes the required settings before a promotion. If the server cannot load them, the
// promotion continues with the old settings. It fails only if the old settings do not make commits
// wait for the commit gate.
func (a *Agent) ensureGate(ctx context.Context) error {
	limited, cancel := context.WithTimeoutCause(ctx, settingsLimit, fmt.Errorf("the settings were not in effect within %v", settingsLimit))
	defer cancel()
	err := a.ensureSettings(limited)
	if err == nil {
		return nil
	}
	var names string
	asked := a.actionConn.do(ctx, func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, "SHOW synchronous_standby_names").Scan(&names)
	})
	if asked != nil || names != gateName {
		return errors.Join(err, asked)
	}
	a.log.WarnContext(ctx, "could not load the settings before the promotion: those in effect remain", "error", err)
	return nil
}

// configInterval is how often the companion reads PostgreSQL's configuration files if it has seen no
// change. It does not see changes of included files.
const configInterval = 10 * time.Second

// A configCondition describes the configuration of a server.
type configCondition struct {
	version  string            // changes with the configuration files and with the roles that companions use
	readAt   time.Duration     // when the configuration was last read
	compared map[string]string // see failover.Report.Compared
	readOnly string            // the problem that an operator's setting makes transactions read-only; "" if none does
}

// versionSQL reads cheaply what shows a change of the configuration. $1 are the roles that companions use.
const versionSQL = `
SELECT concat(pg_conf_load_time(), (SELECT array_agg(a.xmin) FROM pg_authid a WHERE rolname = ANY ($1))),
       ARRAY[current_setting('hba_file'), current_setting('config_file')]`

// checkConfig reads the configuration if it has changed, or if that is due.
func (a *Agent) checkConfig(ctx context.Context) {
	limited, cancel := context.WithTimeoutCause(ctx, a.cfg.HealthTimeout, errSilent)
	defer cancel()
	var version string
	var files []string
	_ = a.probeConn.do(limited, func(conn *pgx.Conn) error { // after an error, only the interval applies
		return conn.QueryRow(limited, versionSQL, []string{a.cfg.Superuser, a.cfg.Role}).Scan(&version, &files)
	})
	for _, file := range append(files, filepath.Join(a.cfg.DataDir, "postgresql.auto.conf")) {
		if info, err := os.Stat(file); err == nil {
			version += " " + info.ModTime().String()
		}
	}
	a.mu.Lock()
	c := &a.condition.config
	due := version != c.version || a.process.next == nil || a.clock()-c.readAt >= configInterval
	if due {
		c.version, c.readAt = version, a.clock()
	}
	a.mu.Unlock()
	if due {
		a.readConfigErrors(ctx)
		_ = a.readNextStart(limited) // after an error the last result stays
	}
}

// settingsSQL reads the limits that a standby needs at least as high as its primary
// (CheckRequiredParameterValues in xlog.c). It also reads the place of a setting that makes transactions
// read-only, unless that is the companion's own.
const settingsSQL = `
SELECT (SELECT json_object_agg(n, current_setting(n))
          FROM unnest('{max_connections,max_prepared_transactions,max_locks_per_transaction,max_wal_senders,max_worker_processes}'::text[]) n),
       CASE WHEN current_setting('default_transaction_read_only') = 'on' THEN
         coalesce((SELECT format('default_transaction_read_only is on in %s', sourcefile) FROM pg_settings
                    WHERE name = 'default_transaction_read_only' AND sourcefile NOT LIKE '%pgctl.conf'), '') ELSE '' END`

// readConfig returns the errors that would prevent the next start, and the values of a configCondition.
func (a *Agent) readConfig(ctx context.Context, conn *pgx.Conn) (wrong []string, c configCondition, err error) {
	if wrong, err = pgctl.ConfigErrors(ctx, conn); err != nil {
		return nil, c, err
	}
	if err := conn.QueryRow(ctx, settingsSQL).Scan(&c.compared, &c.readOnly); err != nil {
		return nil, c, err
	}
	rules, digest, err := readHBA(ctx, conn)
	if err != nil {
		return nil, c, err
	}
	if digest != "" {
		c.compared[failover.ComparedHBA] = digest
	}
	files, err := missingFiles(ctx, conn, a.cfg.DataDir)
	return slices.Concat(wrong, rules, files), c, err
}

// readConfigErrors looks for lines in PostgreSQL's configuration files that prevent changes of the
// settings, or the next start.
func (a *Agent) readConfigErrors(ctx context.Context) {
	ctx, cancel := context.WithTimeoutCause(ctx, a.cfg.HealthTimeout, errSilent)
	defer cancel()
	var wrong []string
	var read configCondition
	err := a.probeConn.do(ctx, func(conn *pgx.Conn) (err error) {
		wrong, read, err = a.readConfig(ctx, conn)
		return err
	})
	if err != nil {
		return // the role may lack the permission; any other problem shows at the next probe
	}
	text := ""
	if len(wrong) > 0 {
		text = failover.ReasonConfig + strings.Join(wrong, "; ")
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	c := &a.condition.config
	if a.configError == text && c.readOnly == read.readOnly && maps.Equal(c.compared, read.compared) {
		return
	}
	if a.configError != text && text != "" {
		a.log.WarnContext(ctx, "the configuration files of PostgreSQL have errors", "errors", strings.Join(wrong, "; "))
	}
	a.configError, c.compared, c.readOnly = text, read.compared, read.readOnly
	a.notifyLeaderLocked()
}
