package pgctl

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// ErrConfigFile means that the server did not load its settings, because a line in its
// configuration files is wrong. The server keeps its old settings.
var ErrConfigFile = errors.New("PostgreSQL ignores all changes of its configuration files until this line is correct")

// reloadLimit limits the wait until the postmaster has read its configuration files. Usually that
// takes milliseconds.
const reloadLimit = 2 * time.Second

// Reload makes a running server read its configuration files, and returns when the postmaster has
// read them. The sessions apply the new settings before their next statement. If the server ignores
// the files because of an error in them, Reload returns [ErrConfigFile]. Reload takes two seconds
// at most.
//
// A server that accepts no connections cannot confirm that it has read its settings, so
// Reload does not wait for it.
func (i *Instance) Reload(ctx context.Context) error {
	p, err := i.runningServer()
	if err != nil {
		return err
	}
	ctx, cancel := withReloadLimit(ctx)
	defer cancel()
	conn, err := i.ConnectSafely(ctx)
	if _, refused := errors.AsType[*pgconn.PgError](err); refused && i.Status() != "" {
		// The postmaster has written its status, so it already handles signals (PostmasterMain in
		// postmaster.c).
		return i.failed(p.Signal(syscall.SIGHUP))
	}
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // the server may be stopping
	return i.ReloadOver(ctx, conn)
}

func withReloadLimit(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, reloadLimit, fmt.Errorf("the settings were not read within %v", reloadLimit))
}

// ReloadOver is like Reload, but uses an open connection, which saves some milliseconds. conn must
// be a superuser's connection to the server.
func (i *Instance) ReloadOver(ctx context.Context, conn *pgx.Conn) error {
	p, err := i.runningServer()
	if err != nil {
		return err
	}
	ctx, cancel := withReloadLimit(ctx)
	defer cancel()
	before, err := loadTime(ctx, conn)
	if err != nil {
		return i.failed(err)
	}
	if err := p.Signal(syscall.SIGHUP); err != nil {
		return i.failed(err)
	}
	return i.awaitLoad(ctx, conn, before)
}

// lookAfter is the time after which Reload queries the errors in the configuration files. This query
// is slow, and most reloads are complete before it.
const lookAfter = 20 * time.Millisecond

// awaitLoad waits until the server has loaded its files again: the load time then differs from the
// given one. It may differ in either direction, because the clock may have been set back. If the
// files have an error, the load time does not change (ProcessConfigFileInternal in guc-file.l).
func (i *Instance) awaitLoad(ctx context.Context, conn *pgx.Conn, before time.Time) error {
	look := time.Now().Add(lookAfter)
	return i.poll(ctx, func() (bool, error) {
		now, err := loadTime(ctx, conn)
		if err != nil || !now.Equal(before) {
			return true, err
		}
		if time.Now().Before(look) {
			return false, nil
		}
		look = time.Now().Add(10 * lookAfter)
		wrong, err := configErrors(ctx, conn, fatalLines)
		if err != nil || len(wrong) == 0 {
			return false, err
		}
		// The error may be newer than the reload. The postmaster has then loaded correct files, and
		// the load time has changed.
		if now, err = loadTime(ctx, conn); err != nil || !now.Equal(before) {
			return true, err
		}
		return false, fmt.Errorf("%w: %s", ErrConfigFile, strings.Join(wrong, "; "))
	})
}

func loadTime(ctx context.Context, conn *pgx.Conn) (at time.Time, err error) {
	err = conn.QueryRow(ctx, "SELECT pg_conf_load_time()").Scan(&at)
	return at, err
}

// Conditions for configErrors.
const (
	// fatalLines are the lines that make the server ignore all files: syntax errors and unknown
	// parameters.
	fatalLines = "s.name IS NULL AND f.sourcefile IS NOT NULL"
	// badLines are all lines that would fail at a start. Settings that only wait for a restart are
	// not among them, although pg_file_settings shows an error for these too.
	badLines = "f.sourcefile IS NOT NULL AND NOT coalesce(s.pending_restart, false)"
)

// configErrors returns the lines of the configuration files that have errors and fulfil
// the condition. It needs the rights of a superuser.
func configErrors(ctx context.Context, conn *pgx.Conn, condition string) ([]string, error) {
	rows, err := conn.Query(ctx, `SELECT format('%s line %s: %s: %s', f.sourcefile, f.sourceline, coalesce(f.name, '?'), f.error)
		FROM pg_file_settings f LEFT JOIN pg_settings s ON lower(s.name) = lower(f.name)
		WHERE f.error IS NOT NULL AND `+condition+" ORDER BY f.seqno")
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

// ConfigErrors returns the lines of the configuration files with which the server would
// not start. Until they are correct, it may ignore all changes of these files. conn must be
// a superuser's connection to the server.
func ConfigErrors(ctx context.Context, conn *pgx.Conn) ([]string, error) {
	// Reading the files updates pending_restart in this session (set_config_option in guc.c).
	if _, err := conn.Exec(ctx, "SELECT FROM pg_file_settings"); err != nil {
		return nil, err
	}
	return configErrors(ctx, conn, badLines)
}
