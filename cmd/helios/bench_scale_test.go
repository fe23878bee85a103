package main

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/router"
)

// In fake time the driver needs no time, so the figures do not depend on the machine.
func TestThroughputGrowsWithTheReplicas(t *testing.T) {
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
