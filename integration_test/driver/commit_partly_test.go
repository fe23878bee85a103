package driver_test

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// committedInPart are statements that commit a row and then fail. Each fails with an SQLSTATE that
// the server can also return before it has executed anything.
var committedInPart = map[string]string{
	"DO $$ BEGIN INSERT INTO t VALUES (1); COMMIT; EXECUTE 'DEALLOCATE nosuch'; END $$":                         "26000",
	"DO $$ BEGIN INSERT INTO t VALUES (1); COMMIT; RAISE 'no' USING ERRCODE = '25006'; END $$":                  "25006",
	"DO $$ BEGIN INSERT INTO t VALUES (1); COMMIT; SET TRANSACTION READ ONLY; INSERT INTO t VALUES (2); END $$": "25006",
	"DO $$ BEGIN INSERT INTO t VALUES (1); COMMIT; RAISE 'no' USING ERRCODE = '57P01'; END $$":                  "57P01",
	"DO $$ BEGIN INSERT INTO t VALUES (1); COMMIT; RAISE 'no' USING ERRCODE = '40001'; END $$":                  "40001",
	"CALL fails_late()":                                       "55000",
	"INSERT INTO t VALUES (1); COMMIT; SELECT 1/0":            "22012",
	"BEGIN; INSERT INTO t VALUES (1); COMMIT; EXECUTE nosuch": "26000",
}

// A statement commits rows and then fails. These rows exist exactly once. Later reads see them,
// even if the replicas are behind.
func TestWhatAFailedStatementCommittedIsThereOnceAndIsRead(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	for _, query := range []string{
		"CREATE TABLE t (n int)",
		`CREATE PROCEDURE fails_late() LANGUAGE plpgsql AS $$ BEGIN
			INSERT INTO t VALUES (1); COMMIT; RAISE 'no' USING ERRCODE = '55000'; END $$`,
	} {
		pgtest.OK(t, c.Primary().Exec(ctx, query))
	}
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	for _, params := range []string{"lsn=eager", "lsn=lazy"} {
		db := open(t, c, params)
		before := harness.Value[int](t, ctx, db, "SELECT count(*) FROM t")
		pgtest.OK(t, c.Lag(ctx, c.Nodes[1], pairDelay))
		for query, code := range committedInPart {
			_, err := db.ExecContext(ctx, query)
			if refused, ok := errors.AsType[*pgconn.PgError](err); !ok || refused.Code != code {
				t.Errorf("%s, %s = %v, want SQLSTATE %s", params, query, err, code)
			}
			before++
			if n := harness.Value[int](t, ctx, db, "SELECT count(*) FROM t"); n != before {
				t.Errorf("%s, %s: the next read returns %d rows, want %d", params, query, n, before)
				before = harness.Value[int](t, ctx, db, "/* helios:primary */ SELECT count(*) FROM t")
			}
		}
		pgtest.OK(t, c.Lag(ctx, c.Nodes[1], 0))
		pgtest.OK(t, c.WaitCaughtUp(ctx))
	}
}
