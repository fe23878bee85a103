package bench

import (
	"io"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestAFleetLineHasTheMedianOfTheRatiosInEachRound(t *testing.T) {
	tier.Quick(t)
	turn := func(latency, cpu time.Duration) fleetTurn {
		return fleetTurn{elapsed: time.Second, latencies: []time.Duration{latency, latency}, onReplica: 1, cpu: [purposes]time.Duration{cpu, cpu, forTracker: time.Hour}}
	}
	baseline := []fleetTurn{turn(100, 100), turn(400, 400), turn(200, 200)}
	l := newFleetLine("row", 32, "tracker", []fleetTurn{turn(150, 50), turn(600, 200), turn(2000, 20)}, baseline)
	if *l.P50 != (benchFigure{600, 1.5}) || *l.PrimaryCPU != (benchFigure{50, 0.5}) || l.Percent != 50 {
		t.Errorf("P50 = %v, the primary's CPU time = %v, on the replica %v %%", l.P50, l.PrimaryCPU, l.Percent)
	}
}

// BenchmarkFleetBehindPgBouncer runs the workload "row" of bench fleet with a pooler in front of each server, also for pgx.
// It has a quarter of the load, because the poolers need CPU time too.
func BenchmarkFleetBehindPgBouncer(b *testing.B) {
	for name, pooler := range map[string]fronts.PgBouncer{"pgbouncer=old": {Old: true}, "pgbouncer=new": {}} {
		b.Run(name, func(b *testing.B) {
			w := fleetWorkloads[0]
			w.setups, w.instances, w.rate = "helios,catch_up", []int{8}, 500
			site, err := startFleetSite(b.Context(), &fleetPlan{lag: fleetLag, duration: 3 * time.Second}, w)
			defer func() { pgtest.OK(b, site.close()) }()
			pgtest.OK(b, err)
			site.pooled, pooler.Settings = true, []string{"max_client_conn = 1000"}
			for i, addr := range site.addrs {
				site.addrs[i] = pooler.Start(b, addr)
			}
			r := &FleetReport{Server: site.description}
			for b.Loop() {
				pgtest.OK(b, site.compare(b.Context(), r, w.instances[0], io.Discard))
			}
			for _, l := range r.Results[1:] {
				b.ReportMetric(l.PrimaryCPU.Ratio, l.Setup+"-primary-ratio")
				b.ReportMetric(l.Percent, l.Setup+"-%-on-replica")
			}
			pgtest.OK(b, failIfStale(r.stale()))
		})
	}
}
