package companion_test

import (
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// Subscriptions and the consumers of slots use the same settings as replicas. They get PostgreSQL's defaults, or the
// operator's values, on every primary.
func TestTimeoutsOfLogicalReplicationBelongToTheOperator(t *testing.T) {
	tier.CI(t)
	c := startCompanions(t, companions.Options{Nodes: 2})
	first, second := c.Nodes[0], c.Nodes[1]
	if got := queryOn[string](t, first, "SELECT current_setting('wal_receiver_timeout') || ' ' || current_setting('wal_sender_timeout')"); got != "1min 1min" {
		t.Errorf("the timeouts of receiver and sender = %s, want the defaults", got)
	}
	pgtest.OK(t, setParameters(t, operator(t, c.Nodes...), "wal_sender_timeout=5min"))
	for _, n := range c.Nodes {
		execOn(t, n, "ALTER SYSTEM SET wal_receiver_timeout = '7min'", "SELECT pg_reload_conf()")
	}
	awaitSwitchover(t, c, second)
	awaitBulletin(t, c, "the old primary follows", companions.Healthy(2))
	awaitParameter(t, "wal_retrieve_retry_interval", "500ms", first)
	awaitParameter(t, "wal_retrieve_retry_interval", "5s", second)
	awaitParameter(t, "wal_sender_timeout", "5min", c.Nodes...)
	awaitParameter(t, "wal_receiver_timeout", "7min", c.Nodes...)
}

// The publisher is silent for longer than a replica may be, as during a transaction with a costly row filter.
func TestASubscriptionWaitsForASilentPublisher(t *testing.T) {
	tier.Nightly(t)
	ctx := pgtest.Context(t)
	source := pgtest.New(t, pgtest.Options{Settings: map[string]string{"wal_level": "logical"}}).Primary()
	n := startCompanions(t, companions.Options{Nodes: 1}).Nodes[0]
	const table, worker = "CREATE TABLE feed (id int PRIMARY KEY)", "SELECT coalesce(max(pid), 0) FROM pg_stat_subscription"
	pgtest.OK(t, source.Exec(ctx, table+"; CREATE PUBLICATION feed FOR TABLE feed"))
	execOn(t, n, table, "CREATE SUBSCRIPTION feed CONNECTION '"+source.DSN()+"' PUBLICATION feed WITH (copy_data = false)")
	pgtest.OK(t, source.Exec(ctx, "INSERT INTO feed VALUES (1)"))
	harness.Await(t, "the first row", func() bool { return queryOn[int](t, n, "SELECT count(*) FROM feed") == 1 })
	before, sender := queryOn[int](t, n, worker), harness.ValueOf[int](t, ctx, source, "SELECT active_pid FROM pg_replication_slots")
	pgtest.OK(t, syscall.Kill(sender, syscall.SIGSTOP))
	defer syscall.Kill(sender, syscall.SIGCONT)
	harness.Await(t, "13 s without a message", func() bool {
		return !queryOn[bool](t, n, "SELECT EXISTS (SELECT FROM pg_stat_subscription WHERE pid = $1 AND last_msg_receipt_time > now() - interval '13 s')", before)
	})
	if now := queryOn[int](t, n, worker); now != before {
		t.Errorf("the worker of the subscription is process %d, want still %d", now, before)
	}
}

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
