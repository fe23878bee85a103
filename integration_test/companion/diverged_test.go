package companion_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
)

// A standby freezes and misses a failover to another standby that has less WAL. After the thaw, the
// first standby has WAL past the fork of the timelines. No client reads this WAL, and the standby
// is rewound.
func TestAStandbyPastTheForkIsNotRead(t *testing.T) {
	tier.Nightly(t)
	c := startWithTwoWitnesses(t)
	k := startLedgerWriters(t, c, writerCount)
	old, ahead, behind := k.diverge()
	// The writes that the new primary missed while it was down are lost, which async mode allows.
	awaitBulletin(t, c, behind.Name+" is the primary", companions.NewPrimary(old.Name))
	began := k.ledger.Acks()
	k.await(20)
	reading, stop := context.WithCancel(t.Context())
	defer stop()
	var readers sync.WaitGroup
	for range 4 {
		readers.Go(func() { readNot(reading, t, k, lostRow) })
	}
	thawed := time.Now()
	pgtest.OK(t, ahead.Thaw())
	pgtest.OK(t, old.Start())
	awaitBulletin(t, c, "all nodes are healthy", companions.Healthy(5))
	t.Logf("FIGURES all nodes healthy %v after the thaw", time.Since(thawed))
	k.await(20)
	stop()
	readers.Wait()
	k.audit(began)
	for _, n := range []*companions.Node{old, ahead, behind} {
		if k.has(n, lostRow) {
			t.Errorf("%s still has the row that was lost", n.Name)
		}
	}
}

// A standby past the fork has more WAL than the new primary, but its acknowledgements must not
// release commits of the new primary. These commits wait until the standby has been rewound and has
// received them.
func TestAStandbyPastTheForkAcknowledgesNothing(t *testing.T) {
	tier.Nightly(t)
	c := startWithTwoWitnesses(t, "--replication_mode=semisync", "--k=1")
	k := startLedgerWriters(t, c, writerCount)
	old, ahead, behind := k.diverge()
	force := api.Failover{To: behind.Name, Force: true, AcceptLoss: old.Name}
	harness.Await(t, "the failover to be forced", func() bool {
		_, err := operator(t, c.Nodes...).Failover(pgtest.Context(t), force)
		// The leader may stop after the failover and before its answer. The next attempt then
		// returns this error.
		return err == nil || strings.Contains(err.Error(), "is the primary already")
	})
	awaitBulletin(t, c, behind.Name+" is the primary", companions.NewPrimary(old.Name))
	began := k.ledger.Acks()
	conn := connectTo(t, behind)
	defer conn.Close(context.Background())
	var committed sync.WaitGroup
	var at string
	committed.Go(func() {
		const commit = "SELECT pg_logical_emit_message(true, 'helios', 'a commit')::text"
		if err := conn.QueryRow(pgtest.Context(t), commit).Scan(&at); err != nil {
			t.Error("a commit that waited for a standby past the fork:", err)
		}
	})
	watch := connectTo(t, behind)
	defer watch.Close(context.Background())
	harness.Await(t, "the commit to wait", func() bool {
		return harness.PgxValue[bool](t, pgtest.Context(t), watch, "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE pid = $1 AND wait_event = 'SyncRep')", conn.PgConn().PID())
	})
	thawed := time.Now()
	pgtest.OK(t, ahead.Thaw())
	committed.Wait()
	took := time.Since(thawed)
	back := connectTo(t, ahead)
	defer back.Close(context.Background())
	var has bool
	// flushed_lsn does not include WAL that pg_rewind has copied. This WAL is flushed if it has
	// been replayed.
	const flushed = "SELECT greatest(flushed_lsn, pg_last_wal_replay_lsn()) >= $1::text::pg_lsn AND received_tli > 1 FROM pg_stat_wal_receiver"
	if err := back.QueryRow(pgtest.Context(t), flushed, at).Scan(&has); err != nil || !has {
		t.Errorf("the commit at %s returned before %s had flushed it on the new timeline, error %v", at, ahead.Name, err)
	}
	t.Logf("FIGURES the commit returned %v after the thaw", took)
	pgtest.OK(t, old.Start())
	awaitBulletin(t, c, "all nodes are healthy", companions.Healthy(5))
	k.await(20)
	k.audit(began)
}

// lostRow is the id of a row that only a standby past the fork has.
const lostRow = -1

// startWithTwoWitnesses starts three nodes and two witnesses, so that the companions have a quorum
// with two nodes down.
func startWithTwoWitnesses(t *testing.T, flags ...string) *companions.Cluster {
	t.Helper()
	c := startCompanions(t, companions.Options{Nodes: 3, Witness: true, Flags: flags})
	_, err := c.Add("x", true, flags...)
	pgtest.OK(t, err)
	awaitBulletin(t, c, "both witnesses vote", companions.Healthy(5))
	return c
}

// diverge crashes the primary and returns it with two standbys. The first standby (ahead) has
// received writes that the second one (behind) has missed. The first standby is frozen, so only the
// second one can take over.
func (k *ledgerWriters) diverge() (old, ahead, behind *companions.Node) {
	t := k.t
	t.Helper()
	old, ahead = primaryOf(t, k.c), standbyOf(t, k.c)
	behind = thirdOf(k.c, old, ahead)
	k.await(10)
	pgtest.OK(t, behind.Kill())
	harness.Exec(t, pgtest.Context(t), k.db, "INSERT INTO ledger VALUES ($1)", lostRow)
	k.await(20)
	k.awaitRow(ahead, lostRow)
	pgtest.OK(t, ahead.Freeze())
	pgtest.OK(t, old.Kill())
	pgtest.OK(t, behind.Start())
	return old, ahead, behind
}

// thirdOf returns the third node with PostgreSQL.
func thirdOf(c *companions.Cluster, a, b *companions.Node) *companions.Node {
	for _, n := range c.Nodes {
		if n != a && n != b && n.Postgres != "" {
			return n
		}
	}
	return nil
}

// readNot reads through the driver and fails the test if it finds the row.
func readNot(ctx context.Context, t *testing.T, k *ledgerWriters, id int64) {
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for ctx.Err() == nil {
		// Each read has a new session, because the writers' sessions would receive ErrWriteLost.
		one, cancel := budget(helios.WithSession(ctx, helios.NewSession()))
		var n int
		err := k.db.QueryRowContext(one, "SELECT count(*) FROM ledger WHERE id = $1", id).Scan(&n)
		cancel()
		if err != nil || n != 0 {
			t.Errorf("a read found %d lost rows, want none, error %v", n, err)
			return
		}
		<-tick.C
	}
}

// has() reports whether a node has the row.
func (k *ledgerWriters) has(n *companions.Node, id int64) bool {
	k.t.Helper()
	return queryOn[bool](k.t, n, "SELECT EXISTS (SELECT FROM ledger WHERE id = $1)", id)
}

// awaitRow returns when a node has the row.
func (k *ledgerWriters) awaitRow(n *companions.Node, id int64) {
	k.t.Helper()
	harness.Await(k.t, n.Name+" to have the row", func() bool { return k.has(n, id) })
}
