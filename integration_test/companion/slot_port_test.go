package companion_test

import (
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/must"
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

func TestConsumersGetOnlyWhatAReplicaHasAndTheirWaitIsReported(t *testing.T) {
	tier.CI(t)
	c, ctx := startSlotCluster(t, 2), pgtest.Context(t)
	primary, replica := c.primary(), standbyOf(t, c.Cluster)
	conn := c.awaitConsumer()
	_, err := operator(t, c.Nodes...).Maintenance(ctx, replica.Name, true)
	pgtest.OK(t, err)
	pgtest.OK(t, replica.Halt())
	execOn(t, primary, "INSERT INTO events VALUES (1)")
	answer := make(chan error, 1)
	go func() { answer <- conn.QueryRow(ctx, "SELECT id FROM events").Scan(new(int)) }()
	awaitFinding(t, c.Cluster, "consumers_wait", primary, replica.Name)
	select {
	case err := <-answer:
		t.Fatalf("an answer has passed while the replica was off: %v", err)
	default:
	}
	pgtest.OK(t, replica.Start())
	pgtest.OK(t, <-answer)
	harness.Await(t, "the finding to end", func() bool { return !hasFinding(t, c.Cluster, "consumers_wait", primary, "") })
}

// connectFrom returns the result of a login through the port, from an address of this machine.
func (c *slotCluster) connectFrom(address string) error {
	c.t.Helper()
	cfg, err := pgx.ParseConfig(c.conninfo)
	pgtest.OK(c.t, err)
	cfg.DialFunc = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(address)}}).DialContext
	cfg.ConnectTimeout = time.Minute
	conn, err := pgx.ConnectConfig(pgtest.Context(c.t), cfg)
	if err != nil {
		return err
	}
	return conn.Close(pgtest.Context(c.t))
}

func TestThePortAdmitsOnlyTheListedAddresses(t *testing.T) {
	tier.CI(t)
	c := startSlotCluster(t, 1, "--logical_allow=127.0.0.5,127.0.1.0/24")
	harness.Await(t, "the port for consumers", func() bool { return c.connectFrom("127.0.0.5") == nil })
	for address, want := range map[string]bool{"127.0.1.9": true, "127.0.0.6": false, "127.0.0.1": false} {
		if err := c.connectFrom(address); (err == nil) != want {
			t.Errorf("a login from %s: %v; want admitted = %t", address, err, want)
		}
	}
	harness.Await(t, "the log to name the clients", func() bool {
		return harness.ContainsAll(c.log.String(), `was admitted" node=n1 client=127.0.1.9:`, `was refused" node=n1 client=127.0.0.6:`)
	})
}

func TestThePortIsClosedWhileTheRulesInForceTrustIt(t *testing.T) {
	tier.CI(t)
	c := startSlotCluster(t, 1)
	primary := c.primary()
	path := filepath.Join(primary.Dir, "pg_hba.conf")
	strict := string(must.ReadFile(t, path))
	write := func(rules string) { pgtest.OK(t, pgctl.WriteFile(path, rules)) }
	reload := func() {
		const loaded = "SELECT pg_conf_load_time()::text"
		before := queryOn[string](t, primary, loaded)
		execOn(t, primary, "SELECT pg_reload_conf()")
		harness.Await(t, "the reload", func() bool { return queryOn[string](t, primary, loaded) != before })
	}
	refuses := func(when string) {
		if c.connectFrom("127.0.0.1") == nil {
			t.Fatalf("a client was admitted although %s", when)
		}
	}
	c.awaitConsumer()
	write(strict + "# a comment\n")
	c.awaitConsumer()

	write("host all all 127.0.0.0/8 trust\n" + strict)
	refuses("the next reload will trust the port")
	reload()
	write(strict)
	refuses("the file with trust is still in force")
	awaitFinding(t, c.Cluster, "port_closed", primary, "pg_hba.conf")

	write(strings.Replace(strict, "host", "hots", 1))
	reload()
	refuses("a reload has failed, so that trust is still in force")
	awaitFinding(t, c.Cluster, "port_closed", primary, "has errors")

	write(strict)
	reload()
	c.awaitConsumer()
}
