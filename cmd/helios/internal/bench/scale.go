package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"text/tabwriter"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/bench/pgcanned"
	"github.com/heliosdb/helios/internal/bench/rivals"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/router"
)

const aboutBenchScale = `bench scale: measures how the throughput of reads grows with the number of replicas, for
each value of balance in the connection string. The replicas are in memory. Each executes
8 queries at a time, of 20 ms each, and further queries wait. There are 8 clients for each
replica, so all replicas are busy only while each has exactly 8 queries.

  growth       1, 2, 4, 8 and 16 equal replicas
  slow         8 replicas, of which one needs 100 ms for a query

At the same time, other clients use as many other replicas, and each always asks the same
one. The figures are the throughput compared with theirs: 100 % is linear growth.`

// The replicas of bench scale.
const (
	queriesAtOnce = 8 // also the number of clients for each replica
	queryTime     = 20 * time.Millisecond
	slowQueryTime = 5 * queryTime
	firstReplica  = 2 // the primary is n1
)

// scaleBalances are the measured balancers, the default first.
var scaleBalances = []router.Balance{router.LeastConns, router.RoundRobin, router.Latency, router.Random}

// scaleSetup is a number of replicas, of which some are slow.
type scaleSetup struct{ replicas, slow int }

// scaleWorkloads has the setups of each workload.
var scaleWorkloads = map[string][]scaleSetup{
	"growth": {{1, 0}, {2, 0}, {4, 0}, {8, 0}, {16, 0}},
	"slow":   {{8, 1}},
}

// allScaleSetups returns the setups of all workloads, in the order of the table.
func allScaleSetups() []scaleSetup {
	return slices.Concat(scaleWorkloads["growth"], scaleWorkloads["slow"])
}

// runScale checks the flags, measures, and prints the results.
func (b *bench) runScale(ctx context.Context, s cli.Streams, args []string) error {
	setups, err := b.scaleSetups(args)
	if err != nil {
		return err
	}
	r := scaleReport{Go: runtime.Version(), System: runtime.GOOS + "/" + runtime.GOARCH, CPUs: runtime.GOMAXPROCS(0)}
	for _, setup := range setups {
		fmt.Fprintf(s.Err, "bench: %s, %d slow\n", cli.Count(setup.replicas, "replica"), setup.slow)
		err := r.measure(ctx, setup, b.duration/time.Duration(len(scaleBalances)))
		switch {
		case ctx.Err() != nil:
			return &cli.ExitError{Code: cli.ExitInterrupted, Err: errors.New("bench: interrupted")}
		case err != nil:
			return cli.Failed(fmt.Errorf("bench: %w", err), "")
		}
	}
	return r.write(s.Out, b.asJSON)
}

// scaleSetups checks the flags and returns what to measure.
func (b *bench) scaleSetups(args []string) ([]scaleSetup, error) {
	refuse := func(format string, a ...any) error {
		return cli.UsageError("bench: "+fmt.Sprintf(format, a...), "helios help bench")
	}
	switch {
	case len(args) > 0:
		return nil, refuse("bench scale takes no DSN: its replicas are in memory")
	case b.canned || b.local:
		return nil, refuse("--canned and --local are for bench driver")
	case b.laps != "":
		return nil, refuse("--benchstat is for bench driver; use --json")
	case b.duration <= 0:
		return nil, refuse("--duration must be more than 0")
	case b.workload == "all":
		return allScaleSetups(), nil
	}
	var setups []scaleSetup
	for name := range strings.SplitSeq(b.workload, ",") {
		found := scaleWorkloads[strings.TrimSpace(name)]
		if found == nil {
			return nil, refuse("unknown --workload %q: want growth, slow or all", name)
		}
		setups = append(setups, found...)
	}
	return setups, nil
}

// scaleReport is the result of bench scale.
type scaleReport struct {
	Go      string      `json:"go"`
	System  string      `json:"system"`
	CPUs    int         `json:"cpus"`
	Results []scaleLine `json:"results"`
}

// scaleLine is the throughput with one balancer and one setup.
type scaleLine struct {
	Balance  router.Balance `json:"balance"`
	Replicas int            `json:"replicas"`
	Slow     int            `json:"slow_replicas"`
	PerSec   float64        `json:"ops_per_second"`
	Fixed    float64        `json:"fixed_ops_per_second"` // throughput of the clients that always ask the same replica
}

// share returns the ratio to linear growth.
func (l *scaleLine) share() float64 { return l.PerSec / l.Fixed }

// measure adds the throughput of every balancer. Each is measured for the time window.
func (r *scaleReport) measure(ctx context.Context, setup scaleSetup, window time.Duration) error {
	for _, balance := range scaleBalances {
		l, err := setup.measure(ctx, balance, window)
		if err != nil {
			return fmt.Errorf("%v with %s: %w", balance, cli.Count(setup.replicas, "replica"), err)
		}
		r.Results = append(r.Results, l)
	}
	return nil
}

// open opens the driver on a new cluster in memory.
func (u scaleSetup) open(balance router.Balance) (*rivals.Driver, error) {
	c := pgcanned.NewCluster(1 + u.replicas)
	for i := range u.replicas {
		each := queryTime
		if i < u.slow {
			each = slowQueryTime
		}
		c.Node(firstReplica+i).SetCapacity(queriesAtOnce, each)
	}
	// With consistency=session, reads would prefer replicas that have proved a position before. Usually
	// probes prove it for the others, but there are none here.
	cfg, err := helios.ParseDSN(c.DSN("helios", "probe_interval=1h", "consistency=eventual", "balance="+balance.String()))
	if err != nil {
		return nil, err
	}
	o := rivals.Options{Config: cfg, Conns: cfg.PoolMaxConns, Clients: u.replicas * queriesAtOnce, Rows: 1, Dial: c.Dial, Lookup: c.Lookup}
	return o.Helios(nil)
}

// measure counts the reads of two groups of clients in the time window. The first group uses the
// balancer. In the second group, each client always asks the same replica. Both groups run at the
// same time, so that other load on the machine affects both. The window begins when the queues of
// the replicas have had time to form.
func (u scaleSetup) measure(ctx context.Context, balance router.Balance, window time.Duration) (l scaleLine, err error) {
	balanced, err := u.open(balance)
	if err != nil {
		return l, err
	}
	defer func() { err = errors.Join(err, balanced.Close()) }()
	fixed, err := u.open(balance)
	if err != nil {
		return l, err
	}
	defer func() { err = errors.Join(err, fixed.Close()) }()

	ctx, stop := context.WithCancelCause(ctx)
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop(nil)
	var reads, fixedReads atomic.Int64
	for i := range u.replicas * queriesAtOnce {
		// With a context that can end, database/sql would start a goroutine for each query.
		free := context.Background()
		bound := helios.Node(free, fmt.Sprintf("n%d", firstReplica+i%u.replicas))
		clients.Go(func() { stop(readUntil(ctx, free, balanced, &reads)) })
		clients.Go(func() { stop(readUntil(ctx, bound, fixed, &fixedReads)) })
	}
	window = max(window, 5*slowQueryTime)
	if err := wait.For(ctx, window/2); err != nil {
		return l, err
	}
	begun, before, fixedBefore := time.Now(), reads.Load(), fixedReads.Load()
	err = wait.For(ctx, time.Until(begun.Add(window)))
	perSec := func(n int64) float64 { return float64(n) / time.Since(begun).Seconds() }
	return scaleLine{balance, u.replicas, u.slow, perSec(reads.Load() - before), perSec(fixedReads.Load() - fixedBefore)}, err
}

// readUntil reads one row after the other until ctx ends, and counts the reads. The parameter query
// is the context of each read.
func readUntil(ctx, query context.Context, d *rivals.Driver, reads *atomic.Int64) error {
	for ctx.Err() == nil {
		if err := d.Read(query, 0); err != nil {
			return err
		}
		reads.Add(1)
	}
	return nil
}

// write writes the report as a table or as JSON.
func (r *scaleReport) write(w io.Writer, asJSON bool) error {
	if asJSON {
		return cli.WriteJSON(w, r)
	}
	fmt.Fprintf(w, "replicas in memory, %d queries of %v at a time on each; %s, %s, %s\n\n", queriesAtOnce, queryTime, r.Go, r.System, cli.Count(r.CPUs, "CPU"))
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprint(table, "BALANCE\t1 REPLICA")
	for _, u := range scaleWorkloads["growth"][1:] {
		fmt.Fprintf(table, "\t%d", u.replicas)
	}
	fmt.Fprintln(table, "\t1 OF 8 SLOW")
	for _, balance := range scaleBalances {
		fmt.Fprint(table, balance)
		for _, u := range allScaleSetups() {
			fmt.Fprintf(table, "\t%s", r.share(balance, u))
		}
		fmt.Fprintln(table)
	}
	return table.Flush()
}

// find returns the result for a balancer and a setup; nil if it was not measured.
func (r *scaleReport) find(balance router.Balance, u scaleSetup) *scaleLine {
	i := slices.IndexFunc(r.Results, func(l scaleLine) bool {
		return l.Balance == balance && l.Replicas == u.replicas && l.Slow == u.slow
	})
	if i < 0 {
		return nil
	}
	return &r.Results[i]
}

// share formats the ratio to linear growth.
func (r *scaleReport) share(balance router.Balance, u scaleSetup) string {
	l := r.find(balance, u)
	if l == nil {
		return "-"
	}
	return fmt.Sprintf("%.0f %%", 100*l.share())
}
