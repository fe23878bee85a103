package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/bench/walbench"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// mostSubscribers is the maximum for --subscribers. Each subscriber uses a walsender of a
// server on this machine.
const mostSubscribers = 200

const aboutBenchWAL = `bench wal: compares a relay with PostgreSQL's own walsenders and cascading standbys, in
turns, on servers that it starts on this machine. Relays and clients run in separate
processes, so that the CPU time of each part is known.

  fanout       WAL in memory to --subscribers at the same time
  live         a load on the primary while --subscribers receive its WAL
  catchup      missed WAL: from the primary, from a cascading standby, through one
               relay, and through two with LZ4
  slow         over a network of 200 Mbit/s and 10 ms, where relays with LZ4 change
               to Zstandard
  compression  compression ratio of different kinds of WAL
  decode       records per second of one core, with checksums
  memory       of a relay with 1000 subscribers
  rows         rows written and replayed on a standby, through two relays
  idle         CPU time of a relay while nothing is written
  latency      from a commit to a client, and to a visible row on a standby`

// runWAL checks the flags, runs the benchmark and prints the report.
func (b *bench) runWAL(ctx context.Context, s cli.Streams, args []string) error {
	o, err := b.walOptions(s, args)
	if err != nil {
		return err
	}
	r, err := walbench.Run(ctx, o)
	if len(r.Results) > 0 { // print the results of an incomplete run too
		if err := r.Write(s.Out, b.asJSON); err != nil {
			return cli.Failed(fmt.Errorf("bench: %w", err), "")
		}
	}
	switch {
	case ctx.Err() != nil:
		return &cli.ExitError{Code: cli.ExitInterrupted, Err: errors.New("bench: interrupted")}
	case errors.Is(err, pgtest.ErrUnavailable):
		return cli.Failed(fmt.Errorf("bench: %w", cli.NoPostgres()), cli.HintNoPostgres)
	case err != nil:
		return cli.Failed(fmt.Errorf("bench: %w", err), "")
	}
	return nil
}

// walOptions checks the flags and returns the options.
func (b *bench) walOptions(s cli.Streams, args []string) (walbench.Options, error) {
	o := walbench.Options{Duration: b.duration, Subscribers: b.subscribers, Short: b.short, Log: s.Err}
	refuse := func(format string, a ...any) (walbench.Options, error) {
		return o, cli.UsageError("bench: "+fmt.Sprintf(format, a...), "helios help bench")
	}
	switch {
	case len(args) > 0:
		return refuse("bench wal takes no DSN: it starts its own servers")
	case b.canned:
		return refuse("--canned is not available for bench wal")
	case b.laps != "":
		return refuse("--benchstat is for bench driver; use --json")
	case b.duration <= 0:
		return refuse("--duration must be more than 0")
	case slices.Max(b.subscribers) > mostSubscribers:
		return refuse("--subscribers must be from 1 to %d", mostSubscribers)
	}
	if b.workload == "all" {
		o.Workloads = walbench.Workloads()
		return o, nil
	}
	for name := range strings.SplitSeq(b.workload, ",") {
		name = strings.TrimSpace(name)
		if !slices.Contains(walbench.Workloads(), name) {
			return refuse("unknown --workload %q: want some of %s, or all", name, strings.Join(walbench.Workloads(), ", "))
		}
		o.Workloads = append(o.Workloads, name)
	}
	return o, nil
}
