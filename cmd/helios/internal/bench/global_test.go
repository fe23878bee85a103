package bench

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/wait"
)

// The figure "0 stale reads" means something only if the check can fail.
func TestReadsBesideTheWriterNoticeAMissingWrite(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	cfg, err := helios.ParseDSN(c.DSN())
	pgtest.OK(t, err)
	a, err := dsnTarget(ctx, cfg, 2, io.Discard)
	pgtest.OK(t, err)
	a.local = c
	defer func() { pgtest.OK(t, a.close(ctx)) }()
	f, err := besideWriter(helios.Eventual, 0, 1)(ctx, a, 1)
	defer func() { pgtest.OK(t, f.close()) }()
	pgtest.OK(t, err)
	pgtest.OK(t, a.delayReplay(ctx, time.Hour))
	pool, eventual := f.tallies[0], f.tallies[1]
	pgtest.OK(t, wait.Until(ctx, time.Millisecond, func() (bool, error) {
		pgtest.OK(t, pool.read(ctx, 0))
		err := eventual.read(ctx, 0)
		return eventual.stale.Load() > 0, err
	}))
	if pool.stale.Load() != 0 || pool.onReplica.Load() != 0 || eventual.onReplica.Load() == 0 {
		t.Errorf("pgxpool has %d stale reads and %d on the replica, helios has %d there; want 0, 0 and some",
			pool.stale.Load(), pool.onReplica.Load(), eventual.onReplica.Load())
	}
}

func TestTableOfGlobalReads(t *testing.T) {
	tier.Quick(t)
	r := Report{Results: []benchLine{
		{Workload: "global", Clients: 64, Driver: "pgxpool", Baseline: "pgxpool", Ops: 1000},
		{Workload: "global", Clients: 64, Driver: "helios", Baseline: "pgxpool", Ops: 2000},
	}}
	mine := &tally{replicaReads: 1900, writes: 980, elapsed: 2 * time.Second, primaryCPU: 10 * time.Millisecond}
	mine.stale.Store(3)
	r.addTallies([]*tally{{writes: 500, elapsed: time.Second, primaryCPU: 20 * time.Millisecond}, mine})
	var table strings.Builder
	pgtest.OK(t, r.write(&table, false))
	const want = "global 64 pgxpool 1000 0.0 % 0 20.00µs 500 global 64 helios 2000 95.0 % 3 5.00µs ×0.25 490"
	if !strings.Contains(strings.Join(strings.Fields(table.String()), " "), want) || r.stale() != 3 {
		t.Errorf("%d stale reads, want 3, and %q in the table:\n%s", r.stale(), want, table.String())
	}
}
