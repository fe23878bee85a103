package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/heliosdb/helios/cmd/helios/internal/bench"
	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

func TestBenchOffloadFindsNoStaleRead(t *testing.T) {
	needPostgres(t)
	code, out, stderr := runHelios(pgtest.Context(t), "", "bench", "offload", "--json", "--duration", "300ms")
	var r bench.OffloadReport
	if err := json.Unmarshal([]byte(out), &r); err != nil || code != cli.ExitOK || len(r.Results) != 9 {
		t.Fatalf("bench offload = %d, %q, want nine cells: %v in %s", code, stderr, err, out)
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

func TestBenchOffloadAddsParametersToTheDSN(t *testing.T) {
	needPostgres(t)
	code, out, stderr := runHelios(pgtest.Context(t), "", "bench", "offload", "--workload", "calm", "--duration", "100ms", "target_session_attrs=primary")
	if code != cli.ExitOK || !strings.Contains(out, "LAG ADDED  NO SESSIONS, 500/S\n") || strings.Count(out, "  0.0 % of ") != 3 {
		t.Errorf("bench offload = %d, %q, want three rows without reads on the replica:\n%s", code, stderr, out)
	}
}
