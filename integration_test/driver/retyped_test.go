package driver_test

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// As with pgx, a statement may fail once on each connection, because it was prepared for the old type.
func TestStatementsWorkAgainAfterAnotherProgramHasChangedAType(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	for _, tt := range []struct {
		newType, statement string
		newValue           any
	}{
		{"bigint", "INSERT INTO retyped VALUES ($1)", int64(3_000_000_000)},
		{"text", "INSERT INTO retyped VALUES ($1)", "abc"},
		{"text", "SELECT count(*) FROM retyped WHERE v = $1", "1"},
		{"text", "DELETE FROM retyped WHERE v = $1", "1"},
	} {
		t.Run(tt.newType+"/"+tt.statement, func(t *testing.T) {
			ctx := pgtest.Context(t)
			pgtest.OK(t, c.Primary().Exec(ctx, "DROP TABLE IF EXISTS retyped; CREATE TABLE retyped (v int)"))
			db := open(t, c, "pool_max_conns=1")
			harness.Exec(t, ctx, db, tt.statement, 1)
			pgtest.OK(t, c.Primary().Exec(ctx, "ALTER TABLE retyped ALTER v TYPE "+tt.newType))
			if _, err := db.ExecContext(ctx, tt.statement, tt.newValue); err != nil {
				harness.Exec(t, ctx, db, tt.statement, tt.newValue)
			}
		})
	}
}

func TestALaterStatementOfABatchWorksAgainAfterAnotherProgramHasChangedAType(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{Shared: true}), pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE retyped (v int)"))
	pool := openPgx(t, c, "pool_max_conns=1")
	send := func(value any) error {
		b := &pgx.Batch{}
		b.Queue("SELECT 1")
		b.Queue("DELETE FROM retyped WHERE v = $1", value)
		return pool.SendBatch(ctx, b).Close()
	}
	pgtest.OK(t, send(1))
	pgtest.OK(t, c.Primary().Exec(ctx, "ALTER TABLE retyped ALTER v TYPE text"))
	if send("1") != nil {
		pgtest.OK(t, send("1"))
	}
}
