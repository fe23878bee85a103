package agent

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/topology"
)

// configInterval is how often the companion reads PostgreSQL's configuration files if it has seen no
// change. It does not see changes of included files.
const configInterval = 10 * time.Second

// A configCondition describes the configuration of a server.
type configCondition struct {
	version  string            // changes with the configuration files and with the roles that companions use
	errors   string            // failover.ReasonConfig and the lines of the files with errors; "" if there are none
	readAt   time.Duration     // when the configuration was last read
	compared map[string]string // see failover.Report.Compared
	readOnly string            // the problem that an operator's setting makes transactions read-only; "" if none does
	restored bool              // the cluster was restored from a backup, and lacks the WAL archive that its source had

	risks []topology.Problem // see readRisks
}

// versionSQL reads cheaply what shows a change of the configuration. $1 are the roles that companions use.
const versionSQL = `
SELECT concat(pg_conf_load_time(), (SELECT array_agg(a.xmin) FROM pg_authid a WHERE rolname = ANY ($1)),
              pg_is_in_recovery(), (SELECT array_agg(xmin) FROM pg_subscription), (SELECT array_agg(xmin) FROM pg_db_role_setting)),
       ARRAY[current_setting('hba_file'), current_setting('config_file')]`

// checkConfig reads the configuration if it has changed, or if that is due.
func (ck *checks) checkConfig(ctx context.Context) {
	limited, cancel := context.WithTimeoutCause(ctx, ck.cfg.HealthTimeout, errSilent)
	defer cancel()
	var version string
	var files []string
	_ = ck.probeConn.do(limited, func(conn *pgx.Conn) error { // after an error, only the interval applies
		return conn.QueryRow(limited, versionSQL, []string{ck.cfg.Superuser, ck.cfg.Role}).Scan(&version, &files)
	})
	for _, file := range append(files, filepath.Join(ck.cfg.DataDir, "postgresql.auto.conf")) {
		if info, err := os.Stat(file); err == nil {
			version += " " + info.ModTime().String()
		}
	}
	unread := ck.host.current().process.next == nil
	ck.mu.Lock()
	c := &ck.condition.config
	due := version != c.version || unread || ck.clock()-c.readAt >= configInterval
	if due {
		c.version, c.readAt = version, ck.clock()
	}
	ck.mu.Unlock()
	if due {
		ck.readConfigErrors(ctx)
		_ = ck.host.readNextStart(limited) // after an error the last result stays
	}
}

// settingsSQL reads the limits that a standby needs at least as high as its primary
// (CheckRequiredParameterValues in xlog.c). It also reads the place of a setting that makes transactions
// read-only, unless that is the companion's own, and whether a restored cluster lacks its archive.
const settingsSQL = `
SELECT (SELECT json_object_agg(n, current_setting(n))
          FROM unnest('{max_connections,max_prepared_transactions,max_locks_per_transaction,max_wal_senders,max_worker_processes}'::text[]) n),
       CASE WHEN current_setting('default_transaction_read_only') = 'on' THEN
         coalesce((SELECT format('default_transaction_read_only is on in %s', sourcefile) FROM pg_settings
                    WHERE name = 'default_transaction_read_only' AND sourcefile NOT LIKE '%pgctl.conf'), '') ELSE '' END,
       coalesce(current_setting('` + pgctl.RestoredSetting + `', true), '') = 'on' AND current_setting('archive_mode') = 'off'`

// readConfig returns the errors that would prevent the next start, and the values of a configCondition.
func (ck *checks) readConfig(ctx context.Context, conn *pgx.Conn) (wrong []string, c configCondition, err error) {
	if wrong, err = pgctl.ConfigErrors(ctx, conn); err != nil {
		return nil, c, err
	}
	if err := conn.QueryRow(ctx, settingsSQL).Scan(&c.compared, &c.readOnly, &c.restored); err != nil {
		return nil, c, err
	}
	c.risks, err = ck.readRisks(ctx, conn)
	if err != nil {
		return nil, c, err
	}
	rules, digest, err := readHBA(ctx, conn)
	if err != nil {
		return nil, c, err
	}
	if digest != "" {
		c.compared[failover.ComparedHBA] = digest
	}
	files, err := missingFiles(ctx, conn, ck.cfg.DataDir)
	return slices.Concat(wrong, rules, files), c, err
}

// readConfigErrors looks for lines in PostgreSQL's configuration files that prevent changes of the
// settings, or the next start.
func (ck *checks) readConfigErrors(ctx context.Context) {
	ctx, cancel := context.WithTimeoutCause(ctx, ck.cfg.HealthTimeout, errSilent)
	defer cancel()
	var wrong []string
	var read configCondition
	err := ck.probeConn.do(ctx, func(conn *pgx.Conn) (err error) {
		wrong, read, err = ck.readConfig(ctx, conn)
		return err
	})
	if err != nil {
		return // the role may lack the permission; any other problem shows at the next probe
	}
	text := ""
	if len(wrong) > 0 {
		text = failover.ReasonConfig + strings.Join(wrong, "; ")
	}
	ck.change(func(all *condition) bool {
		c := &all.config
		sameFlags := c.errors == text && c.readOnly == read.readOnly && c.restored == read.restored
		if sameFlags && maps.Equal(c.compared, read.compared) && slices.Equal(c.risks, read.risks) {
			return false
		}
		if c.errors != text && text != "" {
			ck.log.WarnContext(ctx, "the configuration files of PostgreSQL have errors", "errors", strings.Join(wrong, "; "))
		}
		c.errors, c.compared, c.readOnly, c.restored = text, read.compared, read.readOnly, read.restored
		c.risks = read.risks
		return true
	})
}

// checkRestart returns an error if errors in PostgreSQL's configuration files would prevent the
// next start, as a standby.
func (ck *checks) checkRestart(ctx context.Context) error {
	ck.readConfigErrors(ctx)
	return errorOf(ck.latest().config.errors)
}
