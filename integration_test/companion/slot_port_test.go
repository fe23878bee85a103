package companion_test

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// awaitConsumer returns a session that has come through the port for consumers.
func (c *slotCluster) awaitConsumer() (conn *pgx.Conn) {
	c.t.Helper()
	ctx := pgtest.Context(c.t)
	harness.Await(c.t, "the port for consumers", func() bool {
		conn, _ = pgx.Connect(ctx, c.conninfo)
		return conn != nil
	})
	c.t.Cleanup(func() { conn.Close(ctx) })
	return conn
}

func TestACompanionWithAPortForConsumersEndsWhenItIsTold(t *testing.T) {
	tier.CI(t)
	c := startSlotCluster(t, 1)
	c.awaitConsumer()
	pgtest.OK(t, c.Nodes[0].StopCompanion())
	pgtest.OK(t, c.Nodes[0].Start())
	awaitBulletin(t, c.Cluster, "the primary is back", companions.Healthy(1))
	c.awaitConsumer()
}
