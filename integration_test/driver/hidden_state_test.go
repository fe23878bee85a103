package driver_test

import (
	"database/sql"
	"errors"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestStateThatOnlyTheCodeOfAFunctionShows(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true}), pgtest.Context(t)
	// The second language has the handler of PL/pgSQL, so that the test needs no PL/Perl.
	pgtest.OK(t, c.Primary().Exec(ctx, `
		CREATE FUNCTION set_tenant(local bool) RETURNS text LANGUAGE sql AS $$ SELECT set_config('app.tenant', '7', local) $$;
		CREATE FUNCTION set_memory() RETURNS void LANGUAGE plpgsql AS $$ BEGIN SET work_mem = '77MB'; END $$;
		CREATE FUNCTION plain() RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN pg_catalog.length('a'); END $$;
		CREATE VIEW tenant AS SELECT set_config('app.tenant', '7', false) AS id;
		CREATE TABLE t AS SELECT '' AS tenant;
		CREATE LANGUAGE other HANDLER plpgsql_call_handler INLINE plpgsql_inline_handler;
		CREATE FUNCTION foreign_code() RETURNS int LANGUAGE other AS $$ BEGIN RETURN 1; END $$`))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	db := open(t, c, "pool_max_conns=1", "probe_timeout=1m")

	t.Run("a setting in a read-only transaction", func(t *testing.T) {
		for text, want := range map[string]error{
			"SELECT set_tenant(false)":                    helios.ErrSessionLost,
			"SELECT set_memory()":                         helios.ErrSessionLost,
			"SELECT * FROM tenant":                        helios.ErrSessionLost,
			"DO $$ BEGIN SET app.other = 1; END $$":       helios.ErrSessionLost,
			"SELECT set_tenant(true)":                     nil,
			"SELECT plain()":                              nil,
			"SELECT set_config('a.b', '', true), plain()": nil,
		} {
			s := conn(t, db)
			var tx *sql.Tx
			harness.Await(t, "a transaction on the replica", func() (onReplica bool) {
				var err error
				tx, err = s.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
				pgtest.OK(t, err)
				if onReplica = harness.Value[bool](t, ctx, tx, "SELECT pg_is_in_recovery()"); !onReplica {
					pgtest.OK(t, tx.Rollback())
				}
				return onReplica
			})
			harness.Exec(t, ctx, tx, text)
			pgtest.OK(t, tx.Commit())
			if _, err := s.ExecContext(ctx, "SELECT 1"); !errors.Is(err, want) {
				t.Errorf("the statement after a transaction with %s = %v, want %v", text, err, want)
			}
			pgtest.OK(t, s.Close())
		}
	})

	t.Run("variables of another language", func(t *testing.T) {
		keepsBackend := func(text string) bool {
			before := harness.Value[int](t, ctx, db, "SELECT pg_backend_pid()")
			harness.Exec(t, ctx, db, text)
			return harness.Value[int](t, ctx, db, "SELECT pg_backend_pid()") == before
		}
		for _, text := range []string{"SELECT foreign_code()", "DO LANGUAGE other $$ BEGIN END $$"} {
			if keepsBackend(text) {
				t.Errorf("after %s the next caller has the same backend", text)
			}
		}
		harness.Await(t, "a known function to keep its backend", func() bool { return keepsBackend("SELECT plain()") })
	})
}
