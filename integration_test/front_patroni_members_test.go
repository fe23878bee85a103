package integration_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// The connection string names one standby. Patroni's REST API names the other members.
func TestPatroniNamesTheMembers(t *testing.T) {
	r, ctx := startPatroniForFronts(t), pgtest.Context(t)
	db := front{addrs: []string{r.standby.Postgres}}.open(t, "patroni="+r.standby.API(), "probe_timeout=10s", "failover_wait=1m")
	pgtest.OK(t, poll(ctx, 50*time.Millisecond, func() error {
		if st := clusterOf(t, db).Status(); len(st.Nodes) != 3 || st.Primary != r.primary.Postgres || st.Members.Listed != 3 || st.Members.Reason != "" {
			return fmt.Errorf("Status() = %+v with %+v, want three members and the primary %s", st, st.Members, r.primary.Postgres)
		}
		return nil
	}))
	exec(t, ctx, db, "UPDATE quiet SET port = 1")
}
