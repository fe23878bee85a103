package driver_test

import (
	"context"
	"database/sql"
	"strings"
	"sync"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// conn returns a session of db. It is closed at the end of the test, or earlier by the caller.
func conn(t testing.TB, db *sql.DB) *sql.Conn {
	t.Helper()
	s, err := db.Conn(pgtest.Context(t))
	pgtest.OK(t, err)
	t.Cleanup(func() { s.Close() })
	return s
}

// State on the server keeps a session on one backend. The next session on that backend does not
// have the state.
func TestStateOfASessionStaysOnItsBackendAndEndsWithIt(t *testing.T) {
	tier.Quick(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2, Shared: true})
	for name, tt := range map[string]struct{ begin, use, want string }{
		"SET":              {"SET work_mem = '7MB'", "SELECT current_setting('work_mem')", "7MB"},
		"set_config":       {"SELECT set_config('helios.user', 'alice', false)", "SELECT current_setting('helios.user', true)", "alice"},
		"search_path":      {"SET search_path = pg_catalog", "SHOW search_path", "pg_catalog"},
		"SET ROLE":         {"SET ROLE pg_monitor", "SELECT current_user::text", "pg_monitor"},
		"temporary table":  {"CREATE TEMP TABLE mine AS SELECT 'here' AS word", "SELECT word FROM mine", "here"},
		"advisory lock":    {"SELECT pg_advisory_lock(4711)", "SELECT count(*)::text FROM pg_locks WHERE locktype = 'advisory' AND objid = 4711 AND pid = pg_backend_pid()", "1"},
		"LISTEN":           {"LISTEN news", "SELECT coalesce(string_agg(c, ','), '') FROM pg_listening_channels() c", "news"},
		"PREPARE":          {"PREPARE plan AS SELECT 1", "SELECT count(*)::text FROM pg_prepared_statements WHERE from_sql AND name = 'plan'", "1"},
		"WITH HOLD cursor": {"DECLARE cur CURSOR WITH HOLD FOR SELECT 1", "SELECT count(*)::text FROM pg_cursors WHERE name = 'cur'", "1"},
	} {
		t.Run(name, func(t *testing.T) {
			db := open(t, c, "pool_max_conns=1") // the next session gets the same backend, or a new one
			ctx := pgtest.Context(t)
			s := conn(t, db)
			harness.Exec(t, ctx, s, tt.begin)
			pid := harness.Value[int](t, ctx, s, "SELECT pg_backend_pid()")
			for range 20 {
				if got := harness.Value[string](t, ctx, s, tt.use); got != tt.want {
					t.Fatalf("%s: got %q, want %q", tt.use, got, tt.want)
				}
				if got := harness.Value[int](t, ctx, s, "SELECT pg_backend_pid()"); got != pid {
					t.Fatalf("the session moved from backend %d to %d", pid, got)
				}
			}
			pgtest.OK(t, s.Close())

			next := helios.Primary(ctx)
			if got := harness.Value[int](t, next, db, "SELECT pg_backend_pid()"); got != pid {
				t.Logf("the next session has backend %d, the one before had %d", got, pid)
			}
			var leaked string
			if err := db.QueryRowContext(next, tt.use).Scan(&leaked); err == nil && leaked == tt.want {
				t.Errorf("%s: the next session got %q too", tt.use, leaked)
			}
		})
	}
}

// Migration tools of several instances start at once, each with its own handle. An advisory lock
// lets one of them go first.
func TestOneOfTwoMigratorsGetsTheLock(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2, Shared: true})
	ctx := pgtest.Context(t)
	a, b := conn(t, open(t, c)), conn(t, open(t, c))
	const lock, unlock = "SELECT pg_try_advisory_lock(99)", "SELECT pg_advisory_unlock(99)"
	for round := range 50 {
		var got [2]bool
		var both sync.WaitGroup
		for i, s := range []*sql.Conn{a, b} {
			both.Go(func() { got[i] = harness.Value[bool](t, ctx, s, lock) })
		}
		both.Wait()
		if got[0] == got[1] {
			t.Fatalf("round %d: pg_try_advisory_lock returned %v, want true exactly once", round, got)
		}
		winner := a
		if got[1] {
			winner = b
		}
		if !harness.Value[bool](t, ctx, winner, unlock) {
			t.Fatalf("round %d: pg_advisory_unlock ran on a backend without the lock", round)
		}
	}
}

// Several instances run migrations like goose and golang-migrate: lock, read the version, run a
// script in a transaction, write the version, unlock.
func TestMigrationsOfSeveralInstancesRunOnce(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2, Shared: true})
	ctx := pgtest.Context(t)
	var instances sync.WaitGroup
	for range 4 {
		db := open(t, c)
		instances.Go(func() {
			s, err := db.Conn(ctx)
			if err != nil {
				t.Error(err)
				return
			}
			defer s.Close()
			if err := migrate(ctx, s); err != nil {
				t.Error(err)
			}
		})
	}
	instances.Wait()
	if n := harness.Value[int](t, ctx, open(t, c), "SELECT count(*) FROM account"); n != 3 {
		t.Errorf("the migrations inserted %d rows, want 3", n)
	}
}

// migrations has one text for each version. The third one has several statements.
var migrations = []string{
	"CREATE TABLE account (id int)",
	"INSERT INTO account VALUES (1)",
	"ALTER TABLE account ADD COLUMN name text; INSERT INTO account VALUES (2, 'b'); INSERT INTO account VALUES (3, 'c')",
}

// migrate runs the migrations that the database does not have.
func migrate(ctx context.Context, s *sql.Conn) error {
	if _, err := s.ExecContext(ctx, "SELECT pg_advisory_lock($1)", 7); err != nil {
		return err
	}
	if _, err := s.ExecContext(ctx, "CREATE TABLE IF NOT EXISTS schema_version (version int)"); err != nil {
		return err
	}
	var version int
	if err := s.QueryRowContext(ctx, "SELECT coalesce(max(version), 0) FROM schema_version").Scan(&version); err != nil {
		return err
	}
	for ; version < len(migrations); version++ {
		tx, err := s.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if _, err := tx.ExecContext(ctx, migrations[version]); err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, "INSERT INTO schema_version VALUES ($1)", version+1); err != nil {
			return err
		}
		if err := tx.Commit(); err != nil {
			return err
		}
	}
	var unlocked bool
	return s.QueryRowContext(ctx, "SELECT pg_advisory_unlock($1)", 7).Scan(&unlocked)
}

// A program sends BEGIN and COMMIT as statement texts. Its transaction runs on one backend, and
// other sessions see its changes only after the COMMIT.
func TestATransactionMayBeWrittenAsText(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2, Shared: true})
	db := open(t, c)
	ctx := pgtest.Context(t)
	harness.Exec(t, ctx, db, "CREATE TABLE t (id int)")
	s := conn(t, db)
	for _, end := range []string{"COMMIT", "ROLLBACK"} {
		harness.Exec(t, ctx, s, "BEGIN")
		pid := harness.Value[int](t, ctx, s, "SELECT pg_backend_pid()")
		harness.Exec(t, ctx, s, "INSERT INTO t VALUES (1)")
		if n := harness.Value[int](t, ctx, s, "SELECT count(*) FROM t"); n != 1 {
			t.Errorf("the transaction reads %d rows, want 1, its own", n)
		}
		if n := harness.Value[int](t, ctx, db, "SELECT count(*) FROM t"); n != 0 {
			t.Errorf("another session reads %d rows of an open transaction, want none", n)
		}
		if got := harness.Value[int](t, ctx, s, "SELECT pg_backend_pid()"); got != pid {
			t.Errorf("the transaction moved from backend %d to %d", pid, got)
		}
		harness.Exec(t, ctx, s, end)
		want := strings.Count("COMMIT", end)
		if n := harness.Value[int](t, ctx, s, "SELECT count(*) FROM t"); n != want {
			t.Errorf("after %s the session reads %d rows, want %d", end, n, want)
		}
		if n := harness.Value[int](t, ctx, db, "SELECT count(*) FROM t"); n != want {
			t.Errorf("after %s another session reads %d rows, want %d", end, n, want)
		}
		harness.Exec(t, ctx, s, "DELETE FROM t")
	}

	harness.Exec(t, ctx, s, "BEGIN")
	harness.Exec(t, ctx, s, "INSERT INTO t VALUES (2)")
	pgtest.OK(t, s.Close()) // the session ends within its transaction
	if n := harness.Value[int](t, ctx, db, "SELECT count(*) FROM t"); n != 0 {
		t.Errorf("%d rows of a transaction that was left open exist, want none", n)
	}
}
