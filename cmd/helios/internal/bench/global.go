package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"text/tabwriter"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/bench/rivals"
	"github.com/heliosdb/helios/internal/wait"
)

const aboutGlobal = `These also run only if named, and need --local. A connection that is not helios writes
500 times a second. Each read asks for the row of the last acknowledged write. If one
is stale, the command fails. A second table has the share of the reads on the replica,
and the CPU time of the primary. See also --lag and --link.

  global         pgxpool, and helios with consistency=global; 64 and 512 clients
                 unless --concurrency is given
  global-paused  the same with 16 clients that pause for 0 to 10ms before each read
  global-tables  the same pauses, with ten tables that are read evenly. One takes 96 % of
                 the writes. helios runs without and with a tracker of tables`

// longestPause limits the random pause before a read of the workload "global-paused".
const longestPause = 10 * time.Millisecond

// besideWriter returns a workload that compares pgxpool with helios at a level, while another connection writes. With
// several tables, helios also runs with a tracker.
func besideWriter(level helios.Consistency, pause time.Duration, tables int) func(context.Context, *benchTarget, int) (*driverSet, error) {
	return func(ctx context.Context, a *benchTarget, clients int) (*driverSet, error) {
		w, err := startWriter(ctx, a.local, writes{tables: tables, rows: benchRows, interval: writeInterval})
		if err != nil {
			return nil, err
		}
		o := a.options(clients)
		o.Config = o.Config.Clone()
		o.Config.Consistency = level
		var tallies []*tally
		counted := func(d *rivals.Driver) rivals.Operation {
			t := &tally{driver: d, writer: w}
			tallies = append(tallies, t)
			return t.read
		}
		f, err := againstPool(ctx, o, counted)
		f.stop = w.close
		if err == nil && tables > 1 {
			err = f.addTracked(ctx, a, o, counted)
		}
		f.tallies = tallies
		for i, t := range tallies {
			f.contestants[i].Around = t.around
			if pause > 0 {
				f.contestants[i].Before = func(ctx context.Context, _ int) error { return wait.For(ctx, rand.N(pause)) }
			}
		}
		return f, err
	}
}

// tally executes and counts the reads of one driver.
type tally struct {
	driver *rivals.Driver
	writer *writer

	stale     atomic.Int64 // including the warm-up
	onReplica atomic.Int64 // in the current turn

	// Sums of the turns after the warm-up.
	replicaReads, writes int64
	elapsed, primaryCPU  time.Duration
}

// read asks for the row of the last acknowledged write, because a replica most likely lacks that one.
func (t *tally) read(ctx context.Context, _ int) error {
	table := &t.writer.tables[rand.N(len(t.writer.tables))]
	want := table.acknowledged.Load()
	var version int64
	var port int
	if err := t.driver.Row(ctx, table.read, want%benchRows).Scan(&version, &port); err != nil {
		return err
	}
	if version < want {
		t.stale.Add(1)
	}
	if port != t.writer.port {
		t.onReplica.Add(1)
	}
	return nil
}

// around adds a turn to the sums.
func (t *tally) around(ctx context.Context, turn func() error) error {
	before, err := t.writer.primaryCPU(ctx)
	if err != nil {
		return err
	}
	t.onReplica.Store(0)
	written, begun := t.writer.acknowledged.Load(), time.Now()
	err = turn()
	t.elapsed += time.Since(begun)
	t.writes += t.writer.acknowledged.Load() - written
	t.replicaReads += t.onReplica.Load()
	after, failed := t.writer.primaryCPU(ctx)
	for pid, used := range after {
		t.primaryCPU += used - before[pid]
	}
	return errors.Join(err, failed)
}

// globalFigures are the further figures of a driver in a workload with a writer.
type globalFigures struct {
	Percent    float64      `json:"percent_on_replicas"`
	Stale      int          `json:"stale_reads"`
	Writes     float64      `json:"writes_per_second"`               // the rate that the writer has reached in this driver's turns
	PrimaryCPU *benchFigure `json:"primary_cpu_ns_per_op,omitempty"` // of all its processes, so with the writes
}

// addTallies completes the lines that were added last. The first tally is that of the baseline.
func (r *Report) addTallies(tallies []*tally) {
	lines := r.Results[len(r.Results)-len(tallies):]
	perRead := func(i int) float64 { return float64(tallies[i].primaryCPU) / float64(lines[i].Ops) }
	for i, t := range tallies {
		lines[i].Global = &globalFigures{
			Percent: 100 * float64(t.replicaReads) / float64(lines[i].Ops), Stale: int(t.stale.Load()),
			Writes: float64(t.writes) / t.elapsed.Seconds(),
		}
		if perRead(0) > 0 {
			lines[i].Global.PrimaryCPU = figureOf(perRead(i), perRead(i)/perRead(0))
		}
	}
}

// stale returns the number of stale reads.
func (r *Report) stale() (n int) {
	for i := range r.Results {
		if g := r.Results[i].Global; g != nil {
			n += g.Stale
		}
	}
	return n
}

// writeGlobal writes the table of the workloads with a writer, if one has run.
func (r *Report) writeGlobal(w io.Writer) error {
	lines := slices.DeleteFunc(slices.Clone(r.Results), func(l benchLine) bool { return l.Global == nil })
	if len(lines) == 0 {
		return nil
	}
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "\nWORKLOAD\tCLIENTS\tDRIVER\tREADS\tON THE REPLICA\tSTALE\tPRIMARY'S CPU/OP\tWRITES/S")
	for i := range lines {
		l, g := &lines[i], lines[i].Global
		fmt.Fprintf(table, "%s\t%d\t%s\t%d\t%.1f %%\t%d\t%s\t%.0f\n", l.Workload, l.Clients, l.Driver, l.Ops,
			g.Percent, g.Stale, g.PrimaryCPU.cell(l.Driver == l.Baseline, inMicroseconds), g.Writes)
	}
	fmt.Fprintln(table, "\nPRIMARY'S CPU/OP counts all its processes in the driver's turns, so also the writes.")
	return table.Flush()
}
