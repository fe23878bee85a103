package integration_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	osexec "os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/histcheck"
	"github.com/heliosdb/helios/integration_test/internal/patroni"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/pgctl"
	"github.com/heliosdb/helios/internal/wait"
)

// A patroniCampaign repeats one fault in a cluster of Patroni, with the client of a [campaign].
type patroniCampaign struct {
	campaignClient

	cluster          *patroni.Cluster
	primary, standby *patroni.Node // before the fault; standby is the synchronous one
	repaired         time.Time
}

// patroniPrograms returns the directory with Patroni and etcd.
var patroniPrograms = sync.OnceValues(func() (string, error) {
	cmd := osexec.Command("../scripts/get-patroni")
	var said strings.Builder
	cmd.Stderr = &said
	dir, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, said.String())
	}
	return strings.TrimSpace(string(dir)), nil
})

// onPatroni returns the function that runs a fault in a new cluster of Patroni. A round causes the
// fault and ends it.
func onPatroni(round func(*patroniCampaign, context.Context)) func(*testing.T, *campaignResult) {
	return func(t *testing.T, result *campaignResult) {
		r := startPatroniCampaign(t, result)
		for i := range result.rounds {
			ctx := within(t, 2*time.Minute)
			r.must(r.awaitRoles(ctx))
			// A failover begins when the primary's key expires, so its time depends on when the key was
			// renewed. The wait above ends right after a renewal. Spread the faults over the time between two.
			r.must(wait.For(ctx, patroni.LoopWait*time.Duration(2*i+1)/time.Duration(2*result.rounds)))
			r.must(onPatroniNode(ctx, r.primary, func(conn *pgx.Conn) error {
				_, err := conn.Exec(ctx, "SELECT pg_switch_wal()")
				return err
			}))
			r.must(r.awaitWrites(ctx, 20))
			fault := time.Now()
			round(r, ctx)
			primary, err := r.awaitHealthy(ctx)
			r.must(err)
			back := time.Since(r.repaired)
			r.must(r.awaitWrites(ctx, 20))
			r.judge(func() (ids []int64) {
				r.must(onPatroniNode(ctx, primary, func(conn *pgx.Conn) (err error) {
					rows, _ := conn.Query(ctx, "SELECT id FROM ledger") // CollectRows returns the error
					ids, err = pgx.CollectRows(rows, pgx.RowTo[int64])
					return err
				}))
				return ids
			})
			r.record(fault, back)
		}
		r.stopWriters()
	}
}

// startPatroniCampaign starts a cluster that archives its WAL, and the client.
func startPatroniCampaign(t *testing.T, result *campaignResult) *patroniCampaign {
	t.Helper()
	programs, err := patroniPrograms()
	if err != nil {
		t.Fatal("CAMPAIGN Patroni is not available; FAULTS=helios runs without it:", err)
	}
	ctx := pgtest.Context(t)
	// Before a rewind, the old primary archives its WAL beyond the switch point. A replica that
	// restored that segment could not follow the new primary, and Patroni would leave it so.
	settings := openArchive(t).Settings()
	delete(settings, "restore_command")
	cluster, err := patroni.Start(ctx, patroni.Options{
		Programs: programs, Settings: settings, Output: func(name string) io.Writer { return lineOutput{t, name} },
	})
	pgtest.OK(t, err)
	k := &ledgerWriters{t: t, ledger: histcheck.NewLedger(), errs: map[string]int{}, unknowns: map[string]int{}, stop: func() {}}
	t.Cleanup(func() { // the cluster ends first, since a write may wait for its commit
		k.stop()
		err := cluster.Close()
		k.stopWriters()
		pgtest.OK(t, err)
	})
	r := &patroniCampaign{cluster: cluster}
	pgtest.OK(t, r.awaitRoles(ctx))

	cfg, err := helios.ParseDSN(cluster.DSN())
	pgtest.OK(t, err)
	connector, err := helios.NewConnector(cfg)
	pgtest.OK(t, err)
	k.db = sql.OpenDB(connector)
	t.Cleanup(func() { k.db.Close() })
	_, err = k.db.ExecContext(ctx, "CREATE TABLE ledger (id bigint PRIMARY KEY)")
	pgtest.OK(t, err)
	writing, stop := context.WithCancel(t.Context())
	k.stop = stop
	for range writerCount {
		k.running.Go(func() { k.work(writing, writerCount*5*time.Millisecond) })
	}
	r.campaignClient = startCampaignClient(t, k, result)
	return r
}

func (r *patroniCampaign) crash(ctx context.Context) {
	r.failOver(ctx, r.primary.Kill, r.primary.Start)
}

func (r *patroniCampaign) freeze(ctx context.Context) {
	r.failOver(ctx, r.primary.Freeze, r.primary.Thaw)
}

// failOver causes a fault on the primary's node, and ends it after the failover.
func (r *patroniCampaign) failOver(ctx context.Context, inject, repair func(context.Context) error) {
	r.must(inject(ctx))
	r.must(r.awaitWrites(ctx, 20)) // more than the writes that were under way
	r.repaired = time.Now()
	r.must(repair(ctx))
}

func (r *patroniCampaign) switchover(ctx context.Context) {
	r.must(r.cluster.Switchover(ctx, r.primary, r.standby))
	r.repaired = time.Now()
}

// awaitHealthy returns the primary when both other nodes stream from it. It asks PostgreSQL, since
// Patroni's own report may be as old as patroni.LoopWait.
func (r *patroniCampaign) awaitHealthy(ctx context.Context) (primary *patroni.Node, err error) {
	err = poll(ctx, 200*time.Millisecond, func() error {
		var errs []error
		for _, n := range r.cluster.Nodes {
			err := onPatroniNode(ctx, n, func(conn *pgx.Conn) error {
				var standbys int
				err := conn.QueryRow(ctx, `SELECT count(*) FROM pg_stat_replication
					WHERE state = 'streaming' AND application_name ~ '^n\d$' AND NOT pg_is_in_recovery()`).Scan(&standbys)
				if err == nil && standbys != 2 {
					err = fmt.Errorf("%d standbys stream from %s", standbys, n.Name)
				}
				return err
			})
			if errs = append(errs, err); err == nil {
				primary = n
				return nil
			}
		}
		return errors.Join(errs...)
	})
	return primary, err
}

// awaitRoles waits until the cluster is healthy and has a synchronous standby, without which
// Patroni does not fail over. It sets the fields primary and standby.
func (r *patroniCampaign) awaitRoles(ctx context.Context) error {
	return poll(ctx, 200*time.Millisecond, func() error {
		primary, err := r.awaitHealthy(ctx)
		if err != nil {
			return err
		}
		if r.primary, r.standby, err = r.cluster.Roles(ctx, primary); err == nil && r.primary != primary {
			err = fmt.Errorf("the primary is %s, but Patroni reports %s", primary.Name, r.primary.Name)
		}
		return err
	})
}

// onPatroniNode calls a function with a session of a node, without the driver.
func onPatroniNode(ctx context.Context, n *patroni.Node, use func(*pgx.Conn) error) error {
	conn, err := pgx.Connect(ctx, fmt.Sprintf("postgres://%s@%s/postgres?sslmode=disable&connect_timeout=5", pgctl.Superuser, n.Postgres))
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	return use(conn)
}
