package bench

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/internal/bench/sidebyside"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/router"
)

// In fake time the driver needs no time, so the figures do not depend on the machine.
func TestThroughputGrowsWithTheReplicas(t *testing.T) {
	tier.CI(t)
	for name, tt := range map[string]struct {
		setup scaleSetup
		want  map[router.Balance]float64 // lowest ratio to linear growth
	}{
		"16 equal": {scaleSetup{16, 0}, map[router.Balance]float64{
			router.LeastConns: 0.95, router.RoundRobin: 0.95, router.Latency: 0.95, router.Random: 0.9,
		}},
		"1 of 8 slow": {scaleSetup{8, 1}, map[router.Balance]float64{
			router.LeastConns: 0.95, router.RoundRobin: 0.95, router.Latency: 0.9, router.Random: 0.85,
		}},
	} {
		for balance, want := range tt.want {
			t.Run(name+"/"+balance.String(), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					l, err := tt.setup.measure(t.Context(), balance, time.Second)
					if err != nil || l.share() < want || l.share() > 1.05 {
						t.Errorf("measure = %+v, %v, want at least %.2f of linear growth", l, err, want)
					}
				})
			})
		}
	}
}

func TestTableOfBenchScale(t *testing.T) {
	tier.Quick(t)
	r := scaleReport{Go: "go1.26", System: "linux/amd64", CPUs: 2, Results: []scaleLine{
		{Balance: router.LeastConns, Replicas: 1, PerSec: 390, Fixed: 390},
		{Balance: router.LeastConns, Replicas: 2, PerSec: 764, Fixed: 780},
		{Balance: router.LeastConns, Replicas: 8, Slow: 1, PerSec: 2592, Fixed: 2880},
	}}
	var table strings.Builder
	pgtest.OK(t, r.write(&table, false))
	for _, want := range []string{
		"8 queries of 20ms at a time on each; go1.26, linux/amd64, 2 CPUs\n",
		"\nBALANCE      1 REPLICA  2     4  8  16  1 OF 8 SLOW\n",
		"\nleast_conns  100 %      98 %  -  -  -   90 %\n",
		"\nrandom       -          -     -  -  -   -\n",
	} {
		if !strings.Contains(table.String(), want) {
			t.Errorf("no %q in the table:\n%s", want, table.String())
		}
	}
}

func TestFormatsOfABenchReport(t *testing.T) {
	tier.Quick(t)
	r := Report{Server: "PostgreSQL 15.18, 2 replicas", Go: "go1.26", System: "linux/amd64", CPUs: 2, Conns: 20}
	slice := sidebyside.Slice{Ops: 10, Wall: time.Millisecond, CPU: 300 * time.Microsecond, Objects: 110, P50: 80 * time.Microsecond, P99: 12 * time.Millisecond}
	results := []sidebyside.Result{
		{Name: "stdlib", Slices: []sidebyside.Slice{slice}, Ratios: sidebyside.Ratios{CPU: 1, P50: 1, P99: 1, Throughput: 1, Objects: 1}},
		{Name: "helios", Slices: []sidebyside.Slice{slice}, Ratios: sidebyside.Ratios{CPU: 0.4, P50: 0.9, P99: 0.5, Throughput: 1.5, Objects: 0.55}},
	}
	r.add(workload{name: "read"}, 8, results)
	r.add(workload{name: "check", apart: true}, 1, results)
	var table strings.Builder
	pgtest.OK(t, r.write(&table, false))
	for form, tt := range map[string]struct {
		got  string
		want []string
	}{
		"table": {table.String(), []string{
			"PostgreSQL 15.18, 2 replicas; go1.26, linux/amd64, 2 CPUs; 20 connections",
			"read      8        stdlib  30.00µs        80.00µs        12ms        10000        11.0\n",
			"read      8        helios  30.00µs ×0.40  80.00µs ×0.90  12ms ×0.50  10000 ×1.50  11.0 ×0.55\n",
			"check     1        helios  -              80.00µs ×0.90  12ms ×0.50  -            -\n",
		}},
		"benchstat": {r.benchstat(), []string{
			"\nserver: PostgreSQL 15.18, 2 replicas\nBenchmarkRead/clients=8/driver=stdlib\t10\t80000 p50-ns\t12000000 p99-ns\t100000.0 ns/op\t30000.0 cpu-ns/op\t11.0 allocs/op\t0 B/op\n",
			"\nBenchmarkCheck/clients=1/driver=helios\t10\t80000 p50-ns\t12000000 p99-ns\n",
		}},
	} {
		for _, want := range tt.want {
			if !strings.Contains(tt.got, want) {
				t.Errorf("no %q in the %s:\n%s", want, form, tt.got)
			}
		}
	}
}
