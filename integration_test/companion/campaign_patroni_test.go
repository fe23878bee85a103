package companion_test

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/integration_test/internal/histcheck"
	"github.com/heliosdb/helios/integration_test/internal/patroni"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fetched"
	"github.com/heliosdb/helios/internal/wait"
)

// A patroniCampaign repeats one fault in a cluster of Patroni, with the client of a [campaign].
type patroniCampaign struct {
	campaignClient
	harness.Patroni // with the roles before the fault

	repaired time.Time
}

// A patroniRound causes a fault and ends it.
type patroniRound func(*patroniCampaign, context.Context)

// onPatroni returns the function that runs a fault in a new cluster of Patroni. If a round leaves
// the cluster unusable, the remaining rounds run in another one.
func onPatroni(round patroniRound) func(*testing.T, *campaignResult) {
	return func(t *testing.T, result *campaignResult) {
		for ok := true; ok && len(result.gaps) < result.rounds; {
			ok = t.Run("cluster", func(t *testing.T) {
				r := startPatroniCampaign(t, result)
				for usable := true; usable && len(result.gaps) < result.rounds; {
					usable = r.measure(harness.Within(t, 2*time.Minute), round)
				}
			})
		}
	}
}

// measure runs one round and records it. It reports whether the cluster can take another round.
func (r *patroniCampaign) measure(ctx context.Context, round patroniRound) (usable bool) {
	fault := r.begin(ctx)
	round(r, ctx)
	healing, cancel := context.WithDeadlineCause(ctx, r.repaired.Add(healLimit), fmt.Errorf("not within %v", healLimit))
	defer cancel()
	primary, err := r.AwaitHealthy(healing)
	back := time.Since(r.repaired)
	if current, _ := r.OnlyPrimary(ctx); current == r.Primary {
		r.recordUndoneFailover(ctx, fault, back, err)
		return false
	}
	if err != nil { // Patroni may only be slow
		primary, err = r.AwaitHealthy(ctx)
		r.must(err)
		back = time.Since(r.repaired)
	}
	r.must(r.awaitWrites(ctx, 20))
	r.judge(func() []int64 { return r.rows(ctx, primary) })
	r.record(fault, back)
	return true
}

// begin prepares the cluster for a fault, and returns when it is time to cause it.
func (r *patroniCampaign) begin(ctx context.Context) time.Time {
	r.must(r.AwaitRoles(ctx))
	// A failover begins when the primary's key expires, so its time depends on when the key was
	// renewed. The wait above ends right after a renewal. Spread the faults over the time between two.
	r.must(wait.For(ctx, patroni.LoopWait*time.Duration(2*len(r.result.gaps)+1)/time.Duration(2*r.result.rounds)))
	r.must(harness.OnPatroniNode(ctx, r.Primary, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "SELECT pg_switch_wal()")
		return err
	}))
	r.must(r.awaitWrites(ctx, 20))
	return time.Now()
}

// recordUndoneFailover records a round after which the old primary is the only primary again. The
// parameter unhealthy says why the cluster was not healthy within healLimit, and is nil if it was.
//
// Patroni 3.0.2 reads the leader key from a cache that another thread updates. After a thaw it may
// still find its own name there, and then overwrites the key in etcd without a comparison. The
// successor demotes itself, and its commits are lost. The driver refuses a primary on an older
// timeline, so the round does not wait for writes, and its gap is that of the failover.
func (r *patroniCampaign) recordUndoneFailover(ctx context.Context, fault time.Time, back time.Duration, unhealthy error) {
	if unhealthy == nil {
		r.result.backs = append(r.result.backs, back)
	} else {
		r.result.commands++
		r.t.Log(unhealthy)
	}
	verdict, stale := r.count(func() []int64 { return r.rows(ctx, r.Primary) })
	gap := r.ledger.Gap(fault)
	r.result.gaps = append(r.result.gaps, gap)
	r.t.Logf("FIGURES round %d: write gap %v, %v", len(r.result.gaps), gap, verdict)
	r.t.Logf("CAMPAIGN %s, round %d: the old primary %s leads again; rows lost: %d, stale reads: %d, healthy: %t",
		r.result.fault.name, len(r.result.gaps), r.Primary.Name, len(verdict.Lost), stale, unhealthy == nil)
}

// rows returns the ids on a node.
func (r *patroniCampaign) rows(ctx context.Context, n *patroni.Node) (ids []int64) {
	r.must(harness.OnPatroniNode(ctx, n, func(conn *pgx.Conn) (err error) {
		rows, _ := conn.Query(ctx, "SELECT id FROM ledger") // CollectRows returns the error
		ids, err = pgx.CollectRows(rows, pgx.RowTo[int64])
		return err
	}))
	return ids
}

// startPatroniCampaign starts a cluster that archives its WAL, and the client.
func startPatroniCampaign(t *testing.T, result *campaignResult) *patroniCampaign {
	t.Helper()
	programs := fetched.Programs(t, "get-patroni")
	ctx := pgtest.Context(t)
	// Before a rewind, the old primary archives its WAL beyond the switch point. A replica that
	// restored that segment could not follow the new primary, and Patroni would leave it so.
	settings := openArchive(t).Settings()
	delete(settings, "restore_command")
	cluster, err := patroni.Start(ctx, patroni.Options{
		Programs: programs, Settings: settings, Output: func(name string) io.Writer { return harness.Output(t, name) },
	})
	pgtest.OK(t, err)
	k := &ledgerWriters{t: t, ledger: histcheck.NewLedger(), errs: map[string]int{}, unknowns: map[string]int{}, stop: func() {}}
	t.Cleanup(func() { // the cluster ends first, since a write may wait for its commit
		k.stop()
		err := cluster.Close()
		k.stopWriters()
		pgtest.OK(t, err)
	})
	r := &patroniCampaign{Patroni: harness.Patroni{Cluster: cluster}}
	pgtest.OK(t, r.AwaitRoles(ctx))

	cfg, err := helios.ParseDSN(cluster.DSN())
	pgtest.OK(t, err)
	connector, err := helios.NewConnector(cfg)
	pgtest.OK(t, err)
	k.db = sql.OpenDB(connector)
	t.Cleanup(func() { k.db.Close() })
	harness.Exec(t, ctx, k.db, "CREATE TABLE ledger (id bigint PRIMARY KEY)")
	writing, stop := context.WithCancel(t.Context())
	k.stop = stop
	for range writerCount {
		k.running.Go(func() { k.work(writing, writerCount*5*time.Millisecond) })
	}
	r.campaignClient = startCampaignClient(t, k, result)
	return r
}

func (r *patroniCampaign) crash(ctx context.Context) {
	r.failOver(ctx, r.Primary.Kill, r.Primary.Start)
}

func (r *patroniCampaign) freeze(ctx context.Context) {
	r.failOver(ctx, r.Primary.Freeze, r.Primary.Thaw)
}

// failOver causes a fault on the primary's node, and ends it after the failover.
func (r *patroniCampaign) failOver(ctx context.Context, inject, repair func(context.Context) error) {
	r.must(inject(ctx))
	r.must(r.awaitWrites(ctx, 20)) // more than the writes that were under way
	r.repaired = time.Now()
	r.must(repair(ctx))
}

func (r *patroniCampaign) switchover(ctx context.Context) {
	r.must(r.Cluster.Switchover(ctx, r.Primary, r.Standby))
	r.repaired = time.Now()
}
