package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestBenchComparesGlobalReadsWithPgxpool(t *testing.T) {
	tier.Nightly(t)
	needPostgres(t)
	profile := filepath.Join(t.TempDir(), "cpu.pprof")
	r, _ := runBench(t, "--local", "--lag", "5ms", "--link", "1ms", "--workload", "global,global-paused",
		"--concurrency", "4", "--conns", "2", "--cpuprofile", profile)
	for _, workload := range []string{"global", "global-paused"} {
		if got := drivers(t, r, workload, 4); !slices.Equal(got, []string{"pgxpool", "helios"}) {
			t.Errorf("%s: drivers %q", workload, got)
		}
	}
	for _, l := range r.Results {
		if g := l.Global; g == nil || g.Stale != 0 || (l.Driver == "pgxpool" && g.Percent != 0) {
			t.Errorf("%s, %s: %+v, want no stale read, and pgxpool on the primary", l.Workload, l.Driver, g)
		}
	}
	if info, err := os.Stat(profile); err != nil || info.Size() == 0 || !strings.Contains(r.Server, "5ms of lag") {
		t.Errorf("profile: %v; server: %q; want a profile, and the lag", err, r.Server)
	}
}
