package driver_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The connection string names one standby. Patroni's REST API names the other members.
func TestPatroniNamesTheMembers(t *testing.T) {
	tier.Nightly(t)
	r, ctx := startPatroniForFronts(t), pgtest.Context(t)
	db := front{addrs: []string{r.Standby.Postgres}}.open(t, "patroni="+r.Standby.API(), "probe_timeout=10s", "failover_wait=1m")
	pgtest.OK(t, harness.Poll(ctx, 50*time.Millisecond, func() error {
		if st := harness.ClusterOf(t, db).Status(); len(st.Nodes) != 3 || st.Primary != r.Primary.Postgres || st.Members.Listed != 3 || st.Members.Reason != "" {
			return fmt.Errorf("Status() = %+v with %+v, want three members and the primary %s", st, st.Members, r.Primary.Postgres)
		}
		return nil
	}))
	harness.Exec(t, ctx, db, "UPDATE quiet SET port = 1")
}
