package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/lab/walbench"
)

func TestBenchWAL(t *testing.T) {
	needPostgres(t)
	const workloads = "fanout,idle"
	code, out, stderr := runHelios(pgtest.Context(t), "", "bench", "wal", "--short", "--json",
		"--workload", workloads, "--duration", "10ms", "--subscribers", "2")
	var r walbench.Report
	if err := json.Unmarshal([]byte(out), &r); err != nil || code != exitOK {
		t.Fatalf("bench wal = %d, %q: %v in %s", code, stderr, err, out)
	}
	measured := map[string]bool{}
	for _, res := range r.Results {
		measured[res.Workload] = true
		for _, f := range res.Figures {
			if f.Value < 0 || f.Value == 0 && f.Unit != "% of a core" {
				t.Errorf("%s, %s: %s is %v, want more than 0", res.Workload, res.Path, f.Unit, f.Value)
			}
		}
	}
	for workload := range strings.SplitSeq(workloads, ",") {
		if !measured[workload] {
			t.Errorf("no results of %s in %s", workload, out)
		}
	}
	if !strings.HasPrefix(r.Server, "PostgreSQL ") {
		t.Errorf("the server is %q, want a version of PostgreSQL", r.Server)
	}
}

func TestBenchWALRefusesInvalidFlags(t *testing.T) {
	for name, tt := range map[string]struct {
		args []string
		want string
	}{
		"a DSN":               {[]string{"helios://db1"}, "takes no DSN"},
		"in memory":           {[]string{"--canned"}, "--canned is not available"},
		"for benchstat":       {[]string{"--benchstat", "laps.txt"}, "--benchstat is for bench driver"},
		"an unknown workload": {[]string{"--workload", "fanout,flight"}, `"flight": want some of fanout, live`},
		"no time":             {[]string{"--duration", "0s"}, "--duration must be more than 0"},
		"too many":            {[]string{"--subscribers", "5,900"}, "--subscribers must be from 1 to 200"},
	} {
		t.Run(name, func(t *testing.T) {
			code, out, stderr := runHelios(t.Context(), "", append([]string{"bench", "wal"}, tt.args...)...)
			if code != exitUsage || out != "" || !strings.Contains(stderr, tt.want) {
				t.Errorf("bench wal %q = %d, %q, %q, want %d and %q", tt.args, code, out, stderr, exitUsage, tt.want)
			}
		})
	}
}
