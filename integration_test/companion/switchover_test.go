package companion_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/topology"
)

// standbyOf returns a node with PostgreSQL that is not the primary.
func standbyOf(t testing.TB, c *companions.Cluster) *companions.Node {
	t.Helper()
	primary := primaryOf(t, c)
	for _, n := range c.Nodes {
		if n != primary && n.Postgres != "" {
			return n
		}
	}
	t.Fatal("the cluster has no standby")
	return nil
}

// Switchovers under load lose no write, leave no outcome unknown and cause no error.
func TestASwitchoverUnderLoadCausesNoError(t *testing.T) {
	tier.Quick(t)
	c := startCompanions(t, companions.Options{Nodes: 3})
	k := startLedgerWriters(t, c, writerCount)
	for range tier.Size(1, 3) {
		switchOnce(t, c, k, standbyOf(t, c))
	}
	k.auditExactly()
}

// switchOnce makes a node the primary, and waits until all nodes are healthy.
func switchOnce(t *testing.T, c *companions.Cluster, k *ledgerWriters, to *companions.Node) {
	t.Helper()
	began := time.Now()
	_, err := operator(t, c.Nodes...).Switchover(pgtest.Context(t), to.Name)
	pgtest.OK(t, err)
	took := time.Since(began)
	if now := primaryOf(t, c); now != to {
		t.Errorf("the primary is %s, want %s", now.Name, to.Name)
	}
	ended := time.Now()
	awaitBulletin(t, c, "the old primary is a replica", companions.Healthy(len(c.Nodes)))
	back := time.Since(ended)
	k.await(50)
	gap := k.ledger.Gap(began)
	t.Logf("FIGURES write gap %v, switchover to %s done after %v, old primary back after %v", gap, to.Name, took, back)
}

// A switchover to a node that cannot be promoted soon is refused, and the primary stays.
func TestASwitchoverToANodeThatCannotIsRefused(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 3})
	k := startLedgerWriters(t, c, writerCount)
	before := epochOf(t, c)
	to := standbyOf(t, c)
	for _, tt := range []struct {
		name           string
		inject, repair func(*companions.Node) error
	}{
		{"machine has crashed", (*companions.Node).Kill, restart},
		{"machine is frozen", (*companions.Node).Freeze, (*companions.Node).Thaw},
		{"replay is paused", pauseReplay(t, c), executing(t, "SELECT pg_wal_replay_resume()")},
		{"much WAL to replay", delayReplay(t, c), executing(t, "ALTER SYSTEM SET recovery_min_apply_delay = '0'", "SELECT pg_reload_conf()")},
	} {
		t.Run(tt.name, func(t *testing.T) {
			pgtest.OK(t, tt.inject(to))
			began := time.Now()
			_, err := operator(t, c.Nodes...).Switchover(pgtest.Context(t), to.Name)
			if err == nil {
				t.Errorf("a switchover to %s succeeded", to.Name)
			}
			refused := time.Since(began)
			wantEpoch(t, c, before)
			k.await(20)
			t.Logf("FIGURES write gap %v; refused after %v: %v", k.ledger.Gap(began), refused, err)
			pgtest.OK(t, tt.repair(to))
			awaitBulletin(t, c, "all nodes are healthy again", companions.Healthy(3))
		})
	}
	k.auditExactly()
}

// pauseReplay returns a function that pauses a standby's replay, and waits until the companions
// report the pause.
func pauseReplay(t *testing.T, c *companions.Cluster) func(*companions.Node) error {
	return func(n *companions.Node) error {
		execOn(t, n, "SELECT pg_wal_replay_pause()")
		_, err := c.Await(pgtest.Context(t), "the companion reports the pause", func(b *topology.Bulletin) bool { return reportedIn(b, n).Reason == "replay is paused" })
		return err
	}
}

// delayReplay returns a function that delays a standby's replay by an hour. The function then
// writes so much WAL that the standby cannot be promoted, and waits until the companions report the
// backlog.
func delayReplay(t *testing.T, c *companions.Cluster) func(*companions.Node) error {
	return func(n *companions.Node) error {
		execOn(t, n, "ALTER SYSTEM SET recovery_min_apply_delay = '1h'", "SELECT pg_reload_conf()")
		const backlog = 20 << 20
		execOn(t, primaryOf(t, c), "SELECT pg_logical_emit_message(true, 'helios', repeat('x', 1 << 20)) FROM generate_series(1, 20)")
		_, err := c.Await(pgtest.Context(t), "the companion reports the backlog", func(b *topology.Bulletin) bool {
			r := reportedIn(b, n)
			return r.ReplayLSN.Behind(r.ReceiveLSN) >= backlog
		})
		return err
	}
}

// executing returns a function that executes statements on a node.
func executing(t *testing.T, statements ...string) func(*companions.Node) error {
	return func(n *companions.Node) error {
		execOn(t, n, statements...)
		return nil
	}
}

// A client that receives WAL from the primary has stopped reading. A switchover does not wait for
// it.
func TestASwitchoverDoesNotWaitForAStuckReceiver(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 3})
	k := startLedgerWriters(t, c, writerCount)
	from := primaryOf(t, c)
	receiver := receiveWAL(t, from, queryOn[string](t, from, "SELECT pg_current_wal_lsn()"))
	defer receiver.Close(context.Background())
	// This is more WAL than the buffers of the connection can hold.
	execOn(t, from, "SELECT pg_logical_emit_message(true, 'helios', repeat('x', 1 << 20)) FROM generate_series(1, 30)")
	awaitBulletin(t, c, "the standbys have received it", companions.Healthy(3))
	switchOnce(t, c, k, standbyOf(t, c))
	k.auditExactly()
}

// receiveWAL requests WAL from a node, but does not read it.
func receiveWAL(t *testing.T, n *companions.Node, at string) *pgconn.PgConn {
	t.Helper()
	sql := connectTo(t, n)
	cfg := sql.Config().Config
	sql.Close(context.Background())
	cfg.RuntimeParams["replication"] = "true"
	conn, err := pgconn.ConnectConfig(pgtest.Context(t), &cfg)
	pgtest.OK(t, err)
	conn.Frontend().Send(&pgproto3.Query{String: "START_REPLICATION " + at})
	pgtest.OK(t, conn.Frontend().Flush())
	_, err = conn.ReceiveMessage(pgtest.Context(t)) // CopyBothResponse
	pgtest.OK(t, err)
	return conn
}
