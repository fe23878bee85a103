package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/heliosdb/helios/cmd/helios/internal/bench"
	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestBenchOffloadFindsNoStaleRead(t *testing.T) {
	tier.Nightly(t)
	needPostgres(t)
	code, out, stderr := runHelios(pgtest.Context(t), "", "bench", "offload", "--json", "--duration", "300ms")
	var r bench.OffloadReport
	if err := json.Unmarshal([]byte(out), &r); err != nil || code != cli.ExitOK || len(r.Results) != 9 {
		t.Fatalf("bench offload = %d, %q, want nine cells: %v in %s", code, stderr, err, out)
	}
	if len(r.Global) != 3 {
		t.Errorf("global = %+v, want a row for each lag", r.Global)
	}
	for _, row := range r.Global {
		if row.Processes != 4 || row.Helios.Stale != 0 || row.Pgx.OnReplica != 0 {
			t.Errorf("%+v, want four processes, no stale read, and pgx on the primary", row)
		}
	}
	reads := 0
	for _, cell := range r.Results {
		if reads += cell.Reads; cell.Stale != 0 {
			t.Errorf("%+v, want no stale read", cell)
		}
	}
	if reads == 0 {
		t.Errorf("no reads in %s", out)
	}
}

func TestBenchOffloadRunsOnlyTheInstances(t *testing.T) {
	tier.Nightly(t)
	needPostgres(t)
	code, out, stderr := runHelios(pgtest.Context(t), "", "bench", "offload", "--workload", "global", "--duration", "100ms")
	if code != cli.ExitOK || strings.Contains(out, "SESSIONS") || !strings.Contains(out, "4 processes") || !strings.Contains(out, "\n50 ms ") {
		t.Errorf("bench offload = %d, %q, want only the table of the processes:\n%s", code, stderr, out)
	}
}

func TestBenchOffloadAddsParametersToTheDSN(t *testing.T) {
	tier.Nightly(t)
	needPostgres(t)
	code, out, stderr := runHelios(pgtest.Context(t), "", "bench", "offload", "--workload", "calm", "--duration", "100ms", "target_session_attrs=primary")
	if code != cli.ExitOK || !strings.Contains(out, "LAG ADDED  NO SESSIONS, 500/S\n") || strings.Count(out, "  0.0 % of ") != 3 {
		t.Errorf("bench offload = %d, %q, want three rows without reads on the replica:\n%s", code, stderr, out)
	}
}
