package main

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/heliosdb/helios/cmd/helios/internal/bench"
	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/bench/walbench"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// runBench runs the command with --json and returns its report.
func runBench(t *testing.T, args ...string) (bench.Report, string) {
	t.Helper()
	code, out, stderr := runHelios(pgtest.Context(t), "", append([]string{"bench", "driver", "--json", "--duration", "100ms"}, args...)...)
	var r bench.Report
	if err := json.Unmarshal([]byte(out), &r); err != nil || code != cli.ExitOK {
		t.Fatalf("bench %q = %d, %q: %v in %s", args, code, stderr, err, out)
	}
	return r, stderr
}

// drivers returns the drivers in the results of a workload, and checks that all expected
// figures are there.
func drivers(t *testing.T, r bench.Report, workload string, clients int) []string {
	t.Helper()
	var names []string
	for _, l := range r.Results {
		if l.Workload != workload || l.Clients != clients {
			continue
		}
		names = append(names, l.Driver)
		differsFromItself := l.Driver == l.Baseline && l.PerSec != nil && l.PerSec.Ratio != 1
		if l.Ops < 5 || l.Turns < 5 || l.Baseline != names[0] || differsFromItself {
			t.Errorf("%+v, want at least 5 turns, and a ratio to %s", l, names[0])
		}
	}
	return names
}

func TestBenchMeasuresInMemory(t *testing.T) {
	tier.Nightly(t)
	r, _ := runBench(t, "--canned", "--concurrency", "1,2")
	all := []string{"stdlib", "helios", "pgxpool", "empty"}
	for _, clients := range []int{1, 2} {
		for workload, want := range map[string][]string{
			"read": all, "list": all, "write": all, "transaction": all, "mixed": all,
			"token": {"lsn=off", "lsn=eager"}, "strong": {"eventual", "strong"}, "check": {"eventual", "session"},
		} {
			if got := drivers(t, r, workload, clients); !slices.Equal(got, want) {
				t.Errorf("%s with %d clients: drivers %q, want %q", workload, clients, got, want)
			}
		}
	}
	for _, l := range r.Results {
		if l.CPU == nil || l.PerSec == nil || l.Objects == nil || l.P50 != nil {
			t.Errorf("%+v, want processor time, throughput and allocations, and no latencies", l)
		}
	}
}

func TestBenchMeasuresOnACluster(t *testing.T) {
	tier.Nightly(t)
	cluster := pgtest.New(t, pgtest.Options{Replicas: 1, Database: "shop"})
	r, stderr := runBench(t, cluster.DSN("password=geheim"), "--concurrency", "2", "--goroutines", "50", "--conns", "4")
	for workload, clients := range map[string]int{"read": 2, "list": 2, "write": 2, "transaction": 2, "mixed": 2, "crowd": 50} {
		if got := drivers(t, r, workload, clients); !slices.Equal(got, []string{"stdlib", "helios", "pgxpool"}) {
			t.Errorf("%s: drivers %q", workload, got)
		}
	}
	if got := drivers(t, r, "strong", 2); !slices.Equal(got, []string{"eventual", "strong", "strong+catch_up"}) {
		t.Errorf("strong: drivers %q", got)
	}
	if got := drivers(t, r, "check", 1); !slices.Equal(got, []string{"eventual", "session"}) {
		t.Errorf("check: drivers %q", got)
	}
	for _, l := range r.Results {
		if l.P50 == nil || l.P99 == nil || l.P50.Value > l.P99.Value || (l.PerSec == nil) != (l.Workload == "check") {
			t.Errorf("%+v, want latencies, and other figures except for check", l)
		}
	}
	if !strings.Contains(stderr, cluster.Primary().Addr()) || strings.Contains(stderr, "geheim") {
		t.Errorf("stderr %q, want the address of the primary, and no password", stderr)
	}
	noSchema(t, cluster)
}

// noSchema checks that the schema was dropped.
func noSchema(t *testing.T, cluster *pgtest.Cluster) {
	t.Helper()
	left, err := pgtest.Value[bool](pgtest.Context(t), cluster.Primary(), "SELECT EXISTS (SELECT FROM pg_namespace WHERE nspname = $1)", bench.Schema)
	if pgtest.OK(t, err); left {
		t.Errorf("the schema %s still exists", bench.Schema)
	}
}

func TestBenchSkipsCheckWithoutAReplica(t *testing.T) {
	tier.Nightly(t)
	cluster := pgtest.New(t, pgtest.Options{})
	r, stderr := runBench(t, cluster.DSN(), "--workload", "check,token", "--concurrency", "1")
	if got := drivers(t, r, "check", 1); got != nil || !strings.Contains(stderr, "check needs a replica") {
		t.Errorf("check: drivers %q, stderr %q", got, stderr)
	}
	if got := drivers(t, r, "token", 1); !slices.Equal(got, []string{"lsn=off", "lsn=eager"}) {
		t.Errorf("token: drivers %q", got)
	}
}

func TestInterruptedBenchCleansUp(t *testing.T) {
	tier.Nightly(t)
	cluster := pgtest.New(t, pgtest.Options{Replicas: 1})
	// True if at least $1 sessions have sent a read of the benchmark to the primary.
	const running = "SELECT count(*) >= $1 FROM pg_stat_activity WHERE query LIKE '%helios_bench.users WHERE%' AND pid <> pg_backend_pid()"
	for name, tt := range map[string]struct {
		workload string
		readers  int // interrupt when this many clients read; 0 means at the first output
	}{
		"while it makes the table": {"read", 0},
		"while it measures":        {"read", 1},
		"in a crowd":               {"crowd", 10},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, interrupt := context.WithCancel(pgtest.Context(t))
			defer interrupt()
			errs := &alarm{text: "creating the schema", ring: func() {
				if tt.readers == 0 {
					interrupt()
				}
			}}
			var watching sync.WaitGroup
			defer watching.Wait()
			if tt.readers > 0 {
				watching.Go(func() {
					defer interrupt()
					if err := cluster.Primary().Await(ctx, running, tt.readers); err != nil {
						t.Error(err)
					}
				})
			}
			var out bytes.Buffer
			args := []string{"bench", "driver", cluster.DSN(), "--duration", "1h", "--workload", tt.workload, "--concurrency", "2", "--goroutines", "1000"}
			code := cli.Run(ctx, commands(), args, cli.Streams{In: strings.NewReader(""), Out: &out, Err: errs})
			const want = "helios: bench: interrupted; the schema was removed\n"
			if got := errs.all.String(); code != cli.ExitInterrupted || !strings.HasSuffix(got, want) || out.Len() > 0 {
				t.Errorf("run = %d, %q, %q, want %d, %q", code, got, out.String(), cli.ExitInterrupted, want)
			}
			noSchema(t, cluster)
		})
	}
}

func TestBenchDoesNotUseAnExistingSchema(t *testing.T) {
	tier.Nightly(t)
	cluster := pgtest.New(t, pgtest.Options{})
	ctx := pgtest.Context(t)
	pgtest.OK(t, cluster.Primary().Exec(ctx, "CREATE SCHEMA "+bench.Schema))
	code, out, stderr := runHelios(ctx, "", "bench", "driver", cluster.DSN())
	if code != cli.ExitFailed || out != "" || !strings.Contains(stderr, "already exists") || !strings.Contains(stderr, "hint: ") {
		t.Errorf("bench = %d, %q, %q, want %d and a hint", code, out, stderr, cli.ExitFailed)
	}
	there, err := pgtest.Value[bool](ctx, cluster.Primary(), "SELECT EXISTS (SELECT FROM pg_namespace WHERE nspname = $1)", bench.Schema)
	if pgtest.OK(t, err); !there {
		t.Error("the schema was dropped")
	}
}

func TestBenchReportsMissingPrivileges(t *testing.T) {
	tier.Nightly(t)
	cluster := pgtest.New(t, pgtest.Options{Database: "shop"})
	ctx := pgtest.Context(t)
	pgtest.OK(t, cluster.Primary().Exec(ctx, "CREATE ROLE guest LOGIN"))
	code, _, stderr := runHelios(ctx, "", "bench", "driver", strings.Replace(cluster.DSN(), "postgres@", "guest@", 1))
	if code != cli.ExitFailed || !strings.Contains(stderr, "permission denied for database shop") {
		t.Errorf("bench = %d, %q, want %d and what is denied", code, stderr, cli.ExitFailed)
	}
}

func TestBenchOnAClusterOfItsOwn(t *testing.T) {
	tier.Nightly(t)
	needPostgres(t)
	r, _ := runBench(t, "--local", "--workload", "read", "--concurrency", "1")
	if got := drivers(t, r, "read", 1); len(got) != 3 || !strings.Contains(r.Server, "1 replica") {
		t.Errorf("drivers %q on %s, want three on a primary with a replica", got, r.Server)
	}
}

func TestBenchWAL(t *testing.T) {
	tier.Nightly(t)
	needPostgres(t)
	const workloads = "fanout,idle"
	code, out, stderr := runHelios(pgtest.Context(t), "", "bench", "wal", "--short", "--json",
		"--workload", workloads, "--duration", "10ms", "--subscribers", "2")
	var r walbench.Report
	if err := json.Unmarshal([]byte(out), &r); err != nil || code != cli.ExitOK {
		t.Fatalf("bench wal = %d, %q: %v in %s", code, stderr, err, out)
	}
	measured := map[string]bool{}
	for _, res := range r.Results {
		measured[res.Workload] = true
		for _, f := range res.Figures {
			if f.Value < 0 || (f.Value == 0 && f.Unit != "% of a core") {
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
	tier.Quick(t)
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
			if code != cli.ExitUsage || out != "" || !strings.Contains(stderr, tt.want) {
				t.Errorf("bench wal %q = %d, %q, %q, want %d and %q", tt.args, code, out, stderr, cli.ExitUsage, tt.want)
			}
		})
	}
}

func TestBenchStallsItsOwnServers(t *testing.T) {
	tier.Nightly(t)
	needPostgres(t)
	r, _ := runBench(t, "--local", "--stall", "80ms", "--duration", "4500ms", "--workload", "share", "--concurrency", "4", "--conns", "2")
	if got := drivers(t, r, "share", 4); len(got) != 5 || !strings.Contains(r.Server, "stopped for 80ms every 4s") {
		t.Errorf("drivers %q on %q, want five drivers, and the stall", got, r.Server)
	}
}
