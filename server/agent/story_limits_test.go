package agent

import (
	"context"
	"testing"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The primary was restarted with a higher limit than its standby has. PostgreSQL then pauses the replay on the
// standby until that is restarted too.
func TestAStandbyWithALowerLimitThanThePrimaryIsRestarted(t *testing.T) {
	tier.CI(t)
	_, n1, n2 := foundTwo(t, semisync("n2"))
	n1.exec("CREATE TABLE t (i int)")
	n1.exec("ALTER SYSTEM SET max_connections = 150")
	pgtest.OK(t, n1.pg.Stop(context.Background(), pgctl.Fast))
	await(t, "n1 runs again with a lease", func() bool { return n1.pg.Running() && n1.lease.Valid(n1.clock(), 1) && n1.count("t") == 0 })
	n1.exec("INSERT INTO t VALUES (1)")
	await(t, "n2 replays the row", func() bool { return n2.count("t") == 1 })
}
