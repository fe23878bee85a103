package driver_test

import (
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// quietLimit is the time within which a server that can answer reads must get them.
const quietLimit = time.Minute

// awaitReadsOnReplicas writes once, and returns when replicas answer 80 % of the reads after that.
// The port tells which server answered. With pg_is_in_recovery, the driver would prefer a replica.
func awaitReadsOnReplicas(t *testing.T, db *sql.DB) {
	t.Helper()
	const reads = 50
	ctx := pgtest.Context(t)
	want := harness.Value[int](t, ctx, db, "UPDATE quiet SET id = id + 1, port = inet_server_port() RETURNING id")
	pgtest.OK(t, harness.Poll(harness.Within(t, 2*quietLimit), 100*time.Millisecond, func() error {
		onReplicas := 0
		for range reads {
			var got int
			var replica bool
			pgtest.OK(t, db.QueryRowContext(ctx, "SELECT id, port <> inet_server_port() FROM quiet").Scan(&got, &replica))
			if got != want {
				t.Fatalf("a quiet program read %d after it wrote %d", got, want)
			}
			if replica {
				onReplicas++
			}
		}
		if onReplicas < reads*80/100 {
			return fmt.Errorf("replicas answered %d of %d reads, want 80 %%", onReplicas, reads)
		}
		return nil
	}))
}
