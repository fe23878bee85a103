package companion_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/integration_test/internal/histcheck"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A client connects to the primary without the driver and stays connected. The primary freezes,
// another node is promoted, and the old primary thaws. It acknowledges no more rows of the client.
func TestAFrozenPrimaryAcknowledgesNothingAfterItsReplacement(t *testing.T) {
	tier.CI(t)
	modes := [][]string{nil, {"--replication_mode=semisync", "--k=1"}}
	if testing.Short() {
		modes = modes[:1]
	}
	for _, flags := range modes {
		c := startCompanions(t, companions.Options{Nodes: 3, Flags: flags})
		k := startLedgerWriters(t, c, writerCount)
		old := primaryOf(t, c)
		ended := k.pin(old)
		failOverOnce(t, c, k, nodeFault{(*companions.Node).Freeze, func(n *companions.Node) error {
			if err := n.Thaw(); err != nil {
				return err
			}
			harness.Await(t, "the old primary to end the client's connection", ended.Load)
			return nil
		}})
		k.audit(inFlight(writerCount + 1))
	}
}

// pin starts a client that writes to one node until its connection ends. The returned value becomes
// true when the client has stopped.
func (k *ledgerWriters) pin(n *companions.Node) *atomic.Bool {
	k.t.Helper()
	cfg, err := pgx.ParseConfig("postgres://" + pgctl.Superuser + "@" + n.Postgres + "/postgres?sslmode=disable")
	pgtest.OK(k.t, err)
	doubted := false // true after the warning that a commit has not waited for its standbys
	cfg.OnNotice = func(_ *pgconn.PgConn, notice *pgconn.Notice) { doubted = doubted || notice.Code == "01000" }
	conn, err := pgx.ConnectConfig(pgtest.Context(k.t), cfg)
	pgtest.OK(k.t, err)
	ended := new(atomic.Bool)
	k.running.Go(func() {
		defer conn.Close(context.Background())
		defer ended.Store(true)
		tick := time.NewTicker(5 * time.Millisecond)
		defer tick.Stop()
		for {
			ctx, cancel := context.WithTimeout(context.Background(), harness.AwaitLimit)
			id := k.ledger.Begin()
			var timeline uint64
			err := conn.QueryRow(ctx, insertRowSQL, id).Scan(&timeline)
			cancel()
			if err != nil || doubted {
				k.ledger.End(id, histcheck.Unknown, 0)
				return
			}
			k.ledger.End(id, histcheck.Acknowledged, timeline)
			<-tick.C
		}
	})
	return ended
}
