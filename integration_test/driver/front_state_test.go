package driver_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
)

// checkSessionState checks everything that needs a session of the server. It must work, or be
// refused if a pooler is in transaction mode.
func checkSessionState(t *testing.T, f front) {
	t.Helper()
	if f.pooler != nil && !f.pooler.Session {
		useSessions(t, f, wantPoolerError)
		return
	}
	useSessions(t, f, wantSuccess)
	if f.pooler != nil && f.pooler.Old { // this version does not report its mode
		t.Run("pooler=session", func(t *testing.T) { useSessions(t, f, wantSuccess, "pooler=session") })
	}
}

func wantSuccess(t *testing.T, err error) {
	t.Helper()
	pgtest.OK(t, err)
}

func wantPoolerError(t *testing.T, err error) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), "pooler") {
		t.Errorf("got the error %v, want one that names the pooler", err)
	}
}

// sessionStates are statements that leave state, and queries that tell whether a session has it.
var sessionStates = []struct{ name, leave, has string }{
	{"SET", "SET work_mem = '77MB'", "SELECT current_setting('work_mem') = '77MB'"},
	{"SET ROLE", "SET ROLE other", "SELECT current_user = 'other'"},
	{"advisory lock", "SELECT pg_advisory_lock(7)", "SELECT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid())"},
	{"temporary table", "CREATE TEMPORARY TABLE mine (a int)", "SELECT to_regclass('pg_temp.mine') IS NOT NULL"},
}

// useSessions tries each use of a session, and gives its error to want.
func useSessions(t *testing.T, f front, want func(*testing.T, error), params ...string) {
	t.Helper()
	db := f.open(t, params...)
	for _, s := range sessionStates {
		t.Run(s.name, func(t *testing.T) {
			want(t, tryState(t, db, s.leave, s.has))
			wantNoState(t, db, s.has)
		})
	}
	t.Run("Listen", func(t *testing.T) { want(t, hearNotification(t, db)) })
	t.Run("WithAfterConnect", func(t *testing.T) { want(t, setAfterConnect(t, f, params)) })
	checkBackendsAreClean(t, f)
}

// tryState returns the error of a statement on a connection. After a success it checks that only
// this connection has the state.
func tryState(t *testing.T, db *sql.DB, leave, has string) error {
	t.Helper()
	ctx := pgtest.Context(t)
	conn, err := db.Conn(ctx)
	pgtest.OK(t, err)
	defer conn.Close()
	if _, err := conn.ExecContext(ctx, leave); err != nil {
		return err
	}
	wantNoState(t, db, has)
	for range 5 {
		if !harness.Value[bool](t, ctx, conn, has) {
			t.Fatalf("%s is false after %s on the same connection", has, leave)
		}
	}
	return nil
}

// wantNoState checks that statements on other connections do not have the state.
func wantNoState(t *testing.T, db *sql.DB, has string) {
	t.Helper()
	ctx := pgtest.Context(t)
	for range 10 {
		if harness.Value[bool](t, ctx, db, has) || harness.Value[bool](t, helios.Primary(ctx), db, has) {
			t.Fatalf("%s is true on another connection", has)
		}
	}
}

// hearNotification returns nil when Listen has received a notification.
func hearNotification(t *testing.T, db *sql.DB) error {
	t.Helper()
	heard := errors.New("heard")
	err := helios.Listen(harness.Within(t, 2*time.Minute), db, "news", func(ctx context.Context, n helios.Notification) error {
		if !n.Missed {
			return heard
		}
		harness.Exec(t, ctx, db, "NOTIFY news")
		return nil
	})
	if errors.Is(err, heard) {
		return nil
	}
	return err
}

// setAfterConnect returns the first error of a program whose hook changes a setting.
func setAfterConnect(t *testing.T, f front, params []string) error {
	t.Helper()
	set := sessionStates[0]
	hook := helios.WithAfterConnect(func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, set.leave)
		return err
	})
	db, err := helios.Open(f.dsn(params...), append(slices.Clone(f.options), hook)...)
	pgtest.OK(t, err)
	defer db.Close()
	ctx := pgtest.Context(t)
	for range 10 {
		var has bool
		if err := db.QueryRowContext(ctx, set.has).Scan(&has); err != nil {
			return err
		}
		if !has {
			t.Fatalf("%s is false after the hook", set.has)
		}
	}
	return nil
}

// leftovers lists the state of a backend, except the settings that PgBouncer sets for each client.
const leftovers = `SELECT concat_ws(', ',
	(SELECT string_agg(name || '=' || setting, ', ') FROM pg_settings WHERE source = 'session' AND setting <> reset_val
		AND lower(name) NOT IN ('application_name', 'client_encoding', 'datestyle', 'timezone', 'standard_conforming_strings')),
	nullif(current_setting('front.client', true), ''),
	'role ' || nullif(current_user, session_user),
	(SELECT 'advisory lock' FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid() LIMIT 1),
	(SELECT 'temporary table' FROM pg_class WHERE relnamespace = pg_my_temp_schema() LIMIT 1),
	(SELECT 'LISTEN' FROM pg_listening_channels() LIMIT 1)), pg_backend_pid()`

// checkBackendsAreClean looks at the backends of poolers in transaction mode as another program does,
// with pgx. The poolers use their backends in turn, so it ends when it meets one for the third time.
func checkBackendsAreClean(t *testing.T, f front) {
	t.Helper()
	if f.pooler == nil || f.pooler.Session {
		return
	}
	ctx := pgtest.Context(t)
	for _, addr := range f.addrs {
		conn, err := pgx.Connect(ctx, fmt.Sprintf("postgres://%s@%s/postgres?sslmode=disable", fronts.User, addr))
		pgtest.OK(t, err)
		t.Cleanup(func() { conn.Close(context.Background()) })
		for met, pid := map[int]int{}, 0; met[pid] < 3; met[pid]++ {
			var state string
			pgtest.OK(t, conn.QueryRow(ctx, leftovers, pgx.QueryExecModeSimpleProtocol).Scan(&state, &pid))
			if state != "" {
				t.Fatalf("a backend behind %s has state for the next client: %s", addr, state)
			}
		}
	}
}
