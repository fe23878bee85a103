package driver_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// PostgreSQL sends a warning if the wait of a commit for its standbys was cancelled. With
// client_min_messages=error it sends no warning, but the driver must still return
// ErrOutcomeUnknown.
func TestACancelledWaitForAStandbyIsUnknownWithoutWarningsToo(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{})
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, `CREATE TABLE t (n int);
		CREATE PROCEDURE quiet() LANGUAGE plpgsql AS $$ BEGIN SET LOCAL client_min_messages = error; INSERT INTO t VALUES (1); END $$`))
	pgtest.OK(t, c.Configure(ctx, c.Primary(), map[string]string{"synchronous_standby_names": "nobody"}))
	killer := c.Primary().Conn(t)

	session := func(texts ...string) func(*sql.DB) error {
		return func(db *sql.DB) error {
			conn, err := db.Conn(ctx)
			pgtest.OK(t, err)
			defer conn.Close()
			for _, text := range texts {
				if _, err = conn.ExecContext(ctx, text); err != nil {
					return err
				}
			}
			return nil
		}
	}
	const silently, write = "client_min_messages=error", "INSERT INTO t VALUES (1)"
	for name, tt := range map[string]struct {
		params []string
		write  func(*sql.DB) error
	}{
		"by the DSN":                   {[]string{silently}, session(write)},
		"by the DSN, lsn=lazy":         {[]string{silently, "lsn=lazy"}, session(write)},
		"by the DSN, DDL":              {[]string{silently}, session("CREATE TABLE u (n int)")},
		"by the DSN, a block":          {[]string{silently}, session("DO $$ BEGIN INSERT INTO t VALUES (1); END $$")},
		"by the session":               {nil, session("SET client_min_messages = error", write)},
		"by the session, lsn=lazy":     {[]string{"lsn=lazy"}, session("SET client_min_messages = error", write)},
		"by the session, its COMMIT":   {nil, session("SET client_min_messages = error", "BEGIN", write, "COMMIT")},
		"by the session, several":      {nil, session("SET client_min_messages = error", "BEGIN; "+write+"; COMMIT")},
		"by the transaction":           {nil, inTransaction(t, ctx, "SET LOCAL client_min_messages = error", write)},
		"by the transaction, lsn=lazy": {[]string{"lsn=lazy"}, inTransaction(t, ctx, "SET LOCAL client_min_messages = error", write)},
		"by a block":                   {nil, session("DO $$ BEGIN SET LOCAL client_min_messages = error; " + write + "; END $$")},
		"by a procedure":               {nil, session("CALL quiet()")},
		"by a procedure in a block":    {[]string{"lsn=lazy"}, session("DO $$ BEGIN CALL quiet(); END $$")},
		"by the text":                  {nil, session("SET LOCAL client_min_messages = error; " + write)},
		"by the statement":             {nil, session("INSERT INTO t SELECT length(set_config('client_min_messages', 'error', true))")},
		"by the DSN, a transaction":    {[]string{silently}, inTransaction(t, ctx, write)},
	} {
		db := open(t, c, append(tt.params, "resolve=off")...)
		result := make(chan error, 1)
		go func() { result <- tt.write(db) }()
		err := errors.New("no result yet")
		harness.Await(t, name+": the write to return", func() bool {
			select {
			case err = <-result:
				return true
			default:
				_, e := killer.Exec(ctx, "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
				pgtest.OK(t, e)
				return false
			}
		})
		if !errors.Is(err, helios.ErrOutcomeUnknown) {
			t.Errorf("client_min_messages=error %s: the write = %v, want %v", name, err, helios.ErrOutcomeUnknown)
		}
		pgtest.OK(t, db.Close())
	}
}

// inTransaction returns a function that executes texts in one transaction.
func inTransaction(t *testing.T, ctx context.Context, texts ...string) func(*sql.DB) error {
	t.Helper()
	return func(db *sql.DB) error {
		tx := beginTx(t, ctx, db, nil)
		defer tx.Rollback()
		for _, text := range texts {
			if _, err := tx.ExecContext(ctx, text); err != nil {
				return err
			}
		}
		return tx.Commit()
	}
}
