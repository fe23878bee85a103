package driver_test

import (
	"context"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// database/sql itself allocates ten objects for a query of one row and three for an Exec (Go 1.26).
// The driver may add only a few.
func TestDriverAllocatesFewObjectsPerStatement(t *testing.T) {
	tier.CI(t)
	cluster := pgtest.New(t, pgtest.Options{})
	db := open(t, cluster, "probe_interval=1h")
	ctx := context.Background() // database/sql starts a goroutine for a context that can end
	harness.Exec(t, ctx, db, "CREATE TABLE t (id int PRIMARY KEY, n int)")
	harness.Exec(t, ctx, db, "INSERT INTO t VALUES (1, 1)")
	for name, tt := range map[string]struct {
		most float64
		do   func() error
	}{
		"a read": {12, func() error {
			var n int
			return db.QueryRowContext(ctx, "SELECT n FROM t WHERE id = $1", 1).Scan(&n)
		}},
		"a write with its position": {4, func() error {
			_, err := db.ExecContext(ctx, "UPDATE t SET n = 7 WHERE id = $1", 1)
			return err
		}},
	} {
		for range 10 {
			pgtest.OK(t, tt.do())
		}
		got := testing.AllocsPerRun(200, func() { pgtest.OK(t, tt.do()) })
		if got > tt.most {
			t.Errorf("%s allocates %.1f objects, want at most %.0f", name, got, tt.most)
		}
	}
}
