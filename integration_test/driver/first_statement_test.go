package driver_test

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The first statement of a transaction is executed with any text length, query execution mode and
// isolation level.
func TestTheFirstStatementOfATransactionIsExecuted(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE t (v text)"))
	tails := map[string]string{"short": "", "long": " -- " + strings.Repeat("long ", 2<<10)}

	for _, mode := range []string{"cache_statement", "cache_describe", "describe_exec", "exec", "simple_protocol"} {
		db := open(t, c, "default_query_exec_mode="+mode)
		for _, level := range []sql.IsolationLevel{sql.LevelDefault, sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable} {
			for length, tail := range tails {
				name := fmt.Sprintf("%s/%v/%s", mode, level, length)
				t.Run(name, func(t *testing.T) {
					tx := beginTx(t, ctx, db, &sql.TxOptions{Isolation: level})
					defer tx.Rollback()
					harness.Exec(t, ctx, tx, "INSERT INTO t VALUES ('"+name+"')"+tail)
					pgtest.OK(t, tx.Commit())
					if n := harness.Value[int](t, ctx, db, "SELECT count(*) FROM t WHERE v = $1", name); n != 1 {
						t.Errorf("%d rows were written, want 1", n)
					}
				})
				t.Run(name+"/read-only", func(t *testing.T) {
					tx := beginTx(t, ctx, db, &sql.TxOptions{Isolation: level, ReadOnly: true})
					defer tx.Rollback()
					if got := harness.Value[string](t, ctx, tx, "SELECT 'first'"+tail); got != "first" {
						t.Errorf("the first SELECT returned %q, want first", got)
					}
					pgtest.OK(t, tx.Commit())
				})
			}
		}
	}
}
