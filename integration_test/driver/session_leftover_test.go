package driver_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// DISCARD ALL does not remove all state of a session. The next session must not have any of this
// state.
func TestNothingThatDiscardAllLeavesReachesTheNextSession(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{})
	ctx := pgtest.Context(t)
	link := "'" + c.Primary().DSN() + "'"
	for _, text := range []string{
		"CREATE EXTENSION dblink",
		"SELECT pg_replication_origin_create('elsewhere')",
		"CREATE FUNCTION link(name text) RETURNS text LANGUAGE sql AS $$ SELECT dblink_connect(name, " + link + ") $$",
		"CREATE FUNCTION link() RETURNS text LANGUAGE sql AS $$ SELECT dblink_connect(" + link + ") $$",
		"CREATE FUNCTION follow() RETURNS void LANGUAGE sql AS $$ SELECT pg_replication_origin_session_setup('elsewhere') $$",
		"CREATE FUNCTION seed() RETURNS void LANGUAGE sql AS $$ SELECT setseed(0.5) $$",
	} {
		pgtest.OK(t, c.Primary().Exec(ctx, text))
	}
	begin := "SELECT pg_backup_start('mine', true)"
	if harness.Major < 15 {
		begin = "SELECT pg_start_backup('mine', true, false)"
	}
	const (
		links     = "SELECT coalesce(array_length(dblink_get_connections(), 1), 0)"
		unnamed   = "SELECT count(*) FROM dblink('SELECT 1') AS t (n int)"
		following = "SELECT pg_replication_origin_session_is_setup()::int"
		slots     = "SELECT count(*) FROM pg_replication_slots"
		libraries = "SELECT count(*) FROM pg_settings WHERE name = 'auto_explain.log_analyze'"
	)
	for name, tt := range map[string]struct {
		leave string
		look  string // query that returns 0 or an error if the session has no such state
	}{
		"dblink":                                  {"SELECT dblink_connect('mine', " + link + ")", links},
		"dblink without a name":                   {"SELECT dblink_connect(" + link + ")", unnamed},
		"dblink in a function":                    {"SELECT link('mine')", links},
		"dblink without a name in a function":     {"SELECT link()", unnamed},
		"dblink in DO":                            {"DO $$ BEGIN PERFORM dblink_connect('mine', " + link + "); END $$", links},
		"dblink in a statement that failed":       {"SELECT 1 / length(dblink_connect('mine', " + link + ")) / 0", links},
		"a replication origin":                    {"SELECT pg_replication_origin_session_setup('elsewhere')", following},
		"a replication origin set up in function": {"SELECT follow()", following},
		"a temporary replication slot":            {"SELECT pg_create_physical_replication_slot('mine', true, true)", slots},
		"a library":                               {"LOAD 'auto_explain'", libraries},
	} {
		t.Run(name, func(t *testing.T) {
			db := open(t, c, "pool_max_conns=1") // the next session gets the same backend, or a new one
			s := conn(t, db)
			s.ExecContext(ctx, tt.leave) // the error is ignored: one of these statements fails on purpose
			if n := harness.Value[int](t, ctx, s, tt.look); n == 0 && name != "dblink in a statement that failed" {
				t.Errorf("%s did not leave its state in the session itself", tt.leave)
			}
			pgtest.OK(t, s.Close())
			var n int
			next := helios.Primary(ctx)
			if tt.look == slots { // the server drops the slot when it notices that the connection is closed
				harness.Await(t, "the slot to be dropped", func() bool { return harness.Value[int](t, next, db, slots) == 0 })
			} else if err := db.QueryRowContext(next, tt.look).Scan(&n); err == nil && n != 0 {
				t.Errorf("%s: the next session has that state too", tt.leave)
			}
		})
	}

	t.Run("a backup", func(t *testing.T) {
		db := open(t, c, "pool_max_conns=1")
		for range 2 { // the second backup fails if the first one is still running in its session
			s := conn(t, db)
			harness.Exec(t, ctx, s, begin)
			pgtest.OK(t, s.Close())
		}
	})
	for _, seed := range []string{"SELECT setseed(0.5)", "SELECT seed()"} {
		t.Run(seed, func(t *testing.T) {
			db := open(t, c, "pool_max_conns=1")
			var got [2]float64
			for i := range got {
				s := conn(t, db)
				harness.Exec(t, ctx, s, seed)
				pgtest.OK(t, s.Close())
				got[i] = harness.Value[float64](t, helios.Primary(ctx), db, "SELECT random()")
			}
			if got[0] == got[1] {
				t.Errorf("random() returned %v in the next session twice: it continues from the seed", got[0])
			}
		})
	}
}

// A function of the application could change the session's state, but rarely does. The driver does
// not replace the connection after such a call.
func TestAFunctionOfTheApplicationKeepsItsConnection(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{})
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.CreateUser(ctx, "app", ""))
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 1'"))
	for _, state := range []string{
		"SELECT 'as it is'", "CREATE EXTENSION dblink", "REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC",
	} {
		pgtest.OK(t, c.Primary().Exec(ctx, state))
		for _, user := range []string{"postgres", "app"} {
			db := openAs(t, c, user, "pool_max_conns=1")
			pid := harness.Value[int](t, helios.Primary(ctx), db, "SELECT pg_backend_pid()")
			for range 3 {
				harness.Exec(t, ctx, db, "SELECT f()")
			}
			if got := harness.Value[int](t, helios.Primary(ctx), db, "SELECT pg_backend_pid()"); got != pid {
				t.Errorf("%s, after %s: backend %d, want %d as before", user, state, got, pid)
			}
		}
	}
}

// Several instances run migrations at once. Each keeps a session and holds a lock only for a
// moment. There are more sessions than the pool has connections.
func TestSessionsWithReleasedLocksDoNotOccupyThePool(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	ctx := pgtest.Context(t)
	db := open(t, c, "pool_max_conns=4")
	harness.Exec(t, ctx, db, "CREATE TABLE t (id int)")
	var sessions sync.WaitGroup
	all := make([]*sql.Conn, 20)
	for i := range all {
		all[i] = conn(t, db)
		sessions.Go(func() {
			if err := underLock(ctx, all[i], i); err != nil {
				t.Errorf("session %d: %v", i, err)
			}
		})
	}
	sessions.Wait()
	if n := harness.Value[int](t, ctx, db, "SELECT count(DISTINCT id) FROM t"); n != len(all) {
		t.Errorf("%d of %d sessions have written their row", n, len(all))
	}
	if n := harness.Value[int](t, ctx, db, "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'"); n != 0 {
		t.Errorf("%d advisory locks are left, want none", n)
	}
}

// underLock writes a row while it holds an advisory lock. It takes the lock twice, and releases it
// once before the write and once after it.
func underLock(ctx context.Context, s *sql.Conn, id int) error {
	for _, text := range []string{
		"SELECT pg_advisory_lock(7)", "SELECT pg_advisory_lock(7)", "SELECT pg_advisory_unlock(7)",
		fmt.Sprintf("INSERT INTO t SELECT %d WHERE (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND granted) = 1", id),
		"SELECT pg_advisory_unlock(7)",
	} {
		if _, err := s.ExecContext(ctx, text); err != nil {
			return fmt.Errorf("%s: %w", text, err)
		}
	}
	return nil
}
