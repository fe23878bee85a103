package nodeconfig

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/restorecmd"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/internal/pgconfig"
)

// A View is the configuration of one node, for other companions.
type View struct {
	Revision uint64             // that the node has written; 0 if none
	Left     map[string]string  // why the node lacks a value of the cluster, by name
	Failure  string             // why it may lack any parameter
	HBA      string             // why it lacks the cluster's rules
	Settings map[string]Setting // by their names in lower case; nil if Err is set
	Err      string             // why the server could not be asked
}

// A Setting is a parameter of a running server.
type Setting struct {
	Value   string // in effect; a digest if it is hidden
	Written string `json:",omitempty"` // the last value in the files; a digest if it is hidden
	Source  string `json:",omitempty"` // base name of the file with that value, or SourceCommandLine; "" for the default
	Pending bool   `json:",omitempty"` // the value in the files needs a restart
}

// SourceCommandLine is a Setting.Source.
const SourceCommandLine = "the server's command line"

// Comparable returns a value as a [Setting] contains it.
func Comparable(name, value string) string {
	value = restorecmd.Escape(name, value)
	if pgconfig.Shown(name, value) == value {
		return value
	}
	return fmt.Sprintf("%x", sha256.Sum256([]byte(value)))
}

// settingsSQL reads all parameters, including those that no loaded library defines. The session's own
// values and those of its role and database say nothing about the server, so the files count for these.
const settingsSQL = `
SELECT coalesce(lower(s.name), f.name),
       CASE WHEN s.source IN ('default', 'configuration file', 'command line', 'environment variable', 'override')
            THEN current_setting(s.name) ELSE coalesce(f.setting, s.boot_val, '') END,
       coalesce(f.setting, ''), coalesce(f.sourcefile, ''), coalesce(s.source = 'command line', false)
  FROM pg_settings s FULL JOIN (SELECT DISTINCT ON (1) lower(name) AS name, setting, sourcefile FROM pg_file_settings
                                 WHERE name IS NOT NULL AND NOT (name = 'restore_command' AND sourcefile LIKE '%/` + datadir.GateFile + `')
                                 ORDER BY 1, seqno DESC) f ON f.name = lower(s.name)`

// inspectLimit limits the time for a View.
const inspectLimit = 3 * time.Second

// Inspect returns the node's configuration. If the server runs, Inspect first waits a moment for the
// given revision.
func (k *Keeper) Inspect(ctx context.Context, revision uint64) View {
	k.awaitRevision(ctx, revision)
	var v View
	k.mu.Lock()
	if k.applied != nil {
		v = View{Revision: k.applied.wanted.Revision, Left: k.applied.left, Failure: k.failure, HBA: k.hbaFault}
	}
	k.mu.Unlock()
	ctx, cancel := context.WithTimeoutCause(ctx, inspectLimit, errors.New("PostgreSQL does not answer"))
	defer cancel()
	settings, err := k.readSettings(ctx)
	if err != nil {
		v.Err = err.Error()
		return v
	}
	v.Settings = settings
	return v
}

// awaitRevision waits until the node has written a revision.
func (k *Keeper) awaitRevision(ctx context.Context, revision uint64) {
	ctx, cancel := context.WithTimeout(ctx, AwaitLimit)
	defer cancel()
	_ = wait.Until(ctx, 20*time.Millisecond, func() (bool, error) { // the View shows the result
		k.mu.Lock()
		done := revision == 0 || (k.applied != nil && k.applied.wanted.Revision >= revision)
		k.mu.Unlock()
		if done || k.cfg.Server.Status() != "ready" {
			return true, nil
		}
		k.cfg.Wake()
		return false, nil
	})
}

// AwaitLimit limits the wait of [Keeper.Inspect] for a revision.
const AwaitLimit = 15 * time.Second

func (k *Keeper) readSettings(ctx context.Context) (map[string]Setting, error) {
	if k.cfg.Server.Status() != "ready" {
		return nil, errors.New("PostgreSQL is not up")
	}
	conn, err := k.cfg.Server.ConnectSafely(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx) //nolint:errcheck // all answers have arrived
	next, err := k.cfg.Server.NextStart(ctx, conn)
	if err != nil {
		return nil, err
	}
	rows, err := conn.Query(ctx, settingsSQL)
	if err != nil {
		return nil, err
	}
	settings := map[string]Setting{}
	var name, value, written, file string
	var commandLine bool
	_, err = pgx.ForEachRow(rows, []any{&name, &value, &written, &file, &commandLine}, func() error {
		if slices.Contains(restorecmd.Settings, name) {
			value, written = restorecmd.Unwrap(value), restorecmd.Unwrap(written)
		}
		s := Setting{Value: Comparable(name, value), Written: Comparable(name, written)}
		s.Pending = slices.Contains(next.Pending, name) || next.Limits[name].Running != next.Limits[name].Configured
		if commandLine {
			s.Source = SourceCommandLine
		} else if file != "" {
			s.Source = filepath.Base(file)
		}
		settings[name] = s
		return nil
	})
	return settings, err
}
