package main

import (
	"encoding/json"
	"runtime"
	"strings"
	"testing"

	"github.com/heliosdb/helios/cmd/helios/internal/bench"
	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func runFleet(t *testing.T, args ...string) (code int, r bench.FleetReport, stderr string) {
	t.Helper()
	needPostgres(t)
	code, out, stderr := runHelios(pgtest.Context(t), "", append([]string{"bench", "fleet", "--json", "--duration", "300ms", "--concurrency", "4"}, args...)...)
	if err := json.Unmarshal([]byte(out), &r); err != nil {
		t.Fatalf("bench fleet = %d, %q: %v in %s", code, stderr, err, out)
	}
	return code, r, stderr
}

func TestBenchFleetMeasuresThePrimary(t *testing.T) {
	tier.Nightly(t)
	if runtime.GOOS != "linux" || runtime.NumCPU() < 2 {
		t.Skip("it needs Linux and two processors")
	}
	code, r, stderr := runFleet(t, "--workload", "row,saturated", "--setups", "tracker+spill", "--lag", "50ms")
	if code != cli.ExitOK || len(r.Results) != 4 {
		t.Fatalf("bench fleet = %d, %q, want four lines: %+v", code, stderr, r)
	}
	for _, l := range r.Results {
		isPgx := l.Setup == "pgx"
		if l.Reads == 0 || l.PrimaryCPU == nil || l.WriteP50 == nil {
			t.Errorf("%+v lacks a figure", l)
		}
		if (l.TrackerCPU == nil) != isPgx || (isPgx && l.Percent != 0) {
			t.Errorf("%+v, want pgx on the primary, and the tracker's time only for helios", l)
		}
	}
}

// The figure "0 stale reads" means something only if the check can fail.
func TestBenchFleetFailsAfterAStaleRead(t *testing.T) {
	tier.Nightly(t)
	code, r, stderr := runFleet(t, "--workload", "row", "--setups", "helios", "--lag", "50ms", "consistency=eventual")
	if code == cli.ExitOK || r.Results[0].Stale != 0 || r.Results[1].Stale == 0 {
		t.Errorf("bench fleet = %d, %q, want stale reads of helios: %+v", code, stderr, r)
	}
}

func TestBenchFleetRefusesBadFlags(t *testing.T) {
	tier.Quick(t)
	for flags, want := range map[string]string{
		"--setups tracker+fast": `unknown word "fast"`,
		"--workload read":       "want some of row, rows, saturated",
		"--concurrency 501":     "at most 500",
		"--local":               "are for bench driver",
		"--lag -1s":             "must not be negative",
	} {
		code, _, stderr := runHelios(t.Context(), "", append([]string{"bench", "fleet"}, strings.Fields(flags)...)...)
		if code != cli.ExitUsage || !strings.Contains(stderr, want) {
			t.Errorf("bench fleet %s = %d, %q, want %q", flags, code, stderr, want)
		}
	}
}
