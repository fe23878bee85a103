package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestBenchComparesConcurrentReadsWithPgxpool(t *testing.T) {
	tier.Nightly(t)
	pgtest.New(t, pgtest.Options{}) // skips the test if there is no PostgreSQL
	r, _ := runBench(t, "--local", "--link", "1ms", "--workload", "share,sleep,sleep-alike,lock", "--concurrency", "8", "--conns", "2")
	two := []string{"pgxpool", "helios"}
	for workload, want := range map[string][]string{
		"share": {"pgxpool", "helios", "helios+sessions", "heliospgx", "share_reads=off"}, "sleep": two, "sleep-alike": two, "lock": two,
	} {
		if got := drivers(t, r, workload, 8); !slices.Equal(got, want) {
			t.Errorf("%s: drivers %q, want %q", workload, got, want)
		}
	}
	for _, l := range r.Results {
		if l.P50 == nil || l.P50.Value < 1e6 {
			t.Errorf("%+v, want latencies of at least the delay of the link", l)
		}
	}
}

func TestBenchRefusesInMemoryWhatNeedsAServer(t *testing.T) {
	tier.Quick(t)
	for want, args := range map[string][]string{"needs a server": {"--workload", "share"}, "needs --local": {"--link", "1ms"}} {
		code, _, stderr := runHelios(t.Context(), "", append([]string{"bench", "driver", "--canned"}, args...)...)
		if code != cli.ExitUsage || !strings.Contains(stderr, want) {
			t.Errorf("bench driver --canned %q = %d, %q, want a usage error with %q", args, code, stderr, want)
		}
	}
}
