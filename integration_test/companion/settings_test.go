package companion_test

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// Settings for applications do not keep companions from moving the primary, although they apply to the
// companions' own sessions too. An operator has also ended those sessions.
func TestSettingsForApplicationsDoNotStopAFailover(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 3})
	ctx := pgtest.Context(t)
	sessions := map[*companions.Node]*pgx.Conn{} // opened before the settings change
	for _, n := range c.Nodes {
		sessions[n] = connectTo(t, n)
		defer sessions[n].Close(ctx)
	}
	first := primaryOf(t, c)
	for _, setting := range []string{"default_transaction_isolation = serializable", "statement_timeout = 1", "lock_timeout = 1"} {
		harness.PgxExec(t, ctx, sessions[first], "ALTER ROLE "+pgctl.Superuser+" SET "+setting)
	}
	for n, conn := range sessions {
		harness.Await(t, "the settings to arrive at "+n.Name, func() (arrived bool) {
			pgtest.OK(t, conn.QueryRow(ctx, "SELECT count(*) > 0 FROM pg_db_role_setting WHERE array_length(setconfig, 1) = 3").Scan(&arrived))
			return arrived
		})
		harness.PgxExec(t, ctx, conn, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()")
	}
	to := standbyOf(t, c)
	_, err := operator(t, c.Nodes...).Switchover(ctx, to.Name)
	pgtest.OK(t, err)
	awaitBulletin(t, c, "the old primary is a replica", companions.Healthy(3))
	pgtest.OK(t, to.Kill())
	awaitBulletin(t, c, "another node is the primary", companions.NewPrimary(to.Name))
}
