package pgctl

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgconf"
)

// The source of a backup may have raised limits such as max_connections since. The recovery writes each such
// change to pg_control (xlog_redo in xlog.c). It fails if it has too little room for prepared transactions, and at
// its end it replaces the values by its own (XLogReportParameters).

// limitsFile has the output of pg_controldata from the end of the recovery, while [Instance.Renew] is incomplete.
const limitsFile = "pgsql_tmp.pgctl.limits"

// notingLimits returns a restore_command that also writes limitsFile. After the last record, the recovery asks
// for history files to choose its timeline (StartupXLOG in xlog.c). pg_control then still has the source's values.
func (rs *restorer) notingLimits(command string) string {
	program := strings.NewReplacer("'", `'\''`, "%", "%%").Replace(rs.programs.ofData().Program("pg_controldata"))
	return "case %f in *.history) LC_ALL=C '" + program + "' . >" + limitsFile + ";; esac; " + command
}

// recoverWithLimits recovers the backup, and gives it the limits that its source had at the end of the recovery,
// where these are higher. It repeats a recovery that has failed after the source had raised one.
func (rs *restorer) recoverWithLimits(ctx context.Context, r Renewal) (lastCommit string, err error) {
	for first := true; ; first = false {
		control, readErr := rs.user.Output(ctx, rs.programs.ofData().Program("pg_controldata"), "--pgdata", rs.data.Path())
		if readErr != nil {
			return "", readErr
		}
		switch raised, raiseErr := rs.raiseLimits(control); {
		case raiseErr != nil:
			return "", raiseErr
		case !raised && !first:
			return lastCommit, err
		}
		if lastCommit, err = rs.recoverBackup(ctx, r); ctx.Err() != nil {
			return lastCommit, context.Cause(ctx)
		}
		if err == nil {
			break
		}
	}
	noted, err := os.ReadFile(filepath.Join(rs.data.Path(), limitsFile))
	if err != nil {
		return lastCommit, disk.IgnoreGone(err) // only a recovery from an archive writes it
	}
	_, err = rs.raiseLimits(string(noted))
	return lastCommit, err
}

// raiseLimits sets the limits that are higher in an output of pg_controldata than in the configuration, and reports
// whether there were any.
func (rs *restorer) raiseLimits(control string) (raised bool, err error) {
	c := readBackupConfig(rs.data.Path())
	for name, value := range limitsIn(control) {
		if pgconf.SettingSize(value) <= pgconf.SettingSize(c.Values()[name]) {
			continue
		}
		file := "postgresql.conf"
		if slices.ContainsFunc(c.Lines, func(l pgconf.Setting) bool { return l.Name == name && filepath.Base(l.File) == pgconf.AutoConf }) {
			file = pgconf.AutoConf
		}
		if err := rs.addSetting(file, name, value); err != nil {
			return raised, err
		}
		raised = true
	}
	return raised, nil
}

// addSetting appends a setting to a configuration file of the backup.
func (rs *restorer) addSetting(file, name, value string) error {
	return rs.user.Edit(filepath.Join(rs.data.Path(), file), func(text string) string {
		return strings.TrimSuffix(text, "\n") + "\n" + pgconf.Text(map[string]string{name: value})
	})
}
