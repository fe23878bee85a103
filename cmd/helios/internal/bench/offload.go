package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/bench/shop"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

const aboutBenchOffload = `bench offload: runs a small shop on a primary and a replica that it starts on this machine,
and prints the share of the reads that the replica answers. The replica replays commits
at once, after 5 ms, and after 50 ms. Requests arrive at a fixed rate, for --duration in
each cell of the table. Arguments such as catch_up=10ms are added to the DSN.

  calm         no sessions, 500 requests/s
  busy         no sessions, 2000 requests/s
  sessions     a session for each user, 500 requests/s
  global       four processes take the requests of each user in turn, with
               consistency=global, 500 requests/s; next to pgx on the primary;
               without and with a tracker of tables

` + shop.Mix + `

The table also has the share that is possible without waiting: the other reads must see
a write that is younger than the added lag.

Each read is compared with the acknowledged writes of all users, or of its session.
If one is stale, the command fails.`

// offloadColumn is a column of the table of bench offload.
type offloadColumn struct {
	name     string
	rate     int
	sessions bool
}

// The columns and rows of the table.
var (
	offloadColumns = []offloadColumn{{"calm", 500, false}, {"busy", 2000, false}, {"sessions", 500, true}}
	offloadLags    = []time.Duration{0, 5 * time.Millisecond, 50 * time.Millisecond}
)

// OffloadReport is the result of bench offload.
type OffloadReport struct {
	Server  string         `json:"server"`
	Go      string         `json:"go"`
	System  string         `json:"system"`
	CPUs    int            `json:"cpus"`
	Params  []string       `json:"dsn_parameters,omitempty"`
	Results []offloadCell  `json:"results"`                       // row by row
	Global  []instancesRow `json:"global,omitempty"`              // one for each lag
	Tracked []instancesRow `json:"global_with_tracker,omitempty"` // the same with a tracker of tables

	columns []offloadColumn
	global  bool // whether the workload "global" runs
}

// offloadCell is the result of one run of the shop.
type offloadCell struct {
	Workload string        `json:"workload"`
	Lag      time.Duration `json:"added_lag_ns"`
	Sessions bool          `json:"sessions"`
	Rate     int           `json:"offered_per_second"`
	Percent  float64       `json:"percent_on_replicas"`
	shop.Result
}

// runOffload checks the flags, runs the shop and prints the report.
func (b *bench) runOffload(ctx context.Context, s cli.Streams, params []string) error {
	if dsns := os.Getenv(instanceVariable); dsns != "" {
		return serveInstance(ctx, s, dsns)
	}
	columns, global, err := b.offloadColumns(params)
	if err != nil {
		return cli.UsageError("bench: "+err.Error(), "helios help bench")
	}
	r := OffloadReport{
		Go: runtime.Version(), System: runtime.GOOS + "/" + runtime.GOARCH, CPUs: runtime.GOMAXPROCS(0),
		Params: params, Results: []offloadCell{}, columns: columns, global: global,
	}
	err = r.measure(ctx, b.duration, s.Err)
	switch {
	case ctx.Err() != nil:
		return &cli.ExitError{Code: cli.ExitInterrupted, Err: errors.New("bench: interrupted")}
	case err != nil:
		return b.failed(err)
	}
	if err := r.write(s.Out, b.asJSON); err != nil {
		return err
	}
	stale, _ := r.stale()
	return failIfStale(stale)
}

// offloadColumns checks the command line and returns what to measure.
func (b *bench) offloadColumns(params []string) (columns []offloadColumn, global bool, err error) {
	switch {
	case b.canned || b.local:
		return nil, false, errors.New("--canned and --local are for bench driver")
	case b.laps != "":
		return nil, false, errors.New("--benchstat is for bench driver; use --json")
	case b.duration <= 0:
		return nil, false, errors.New("--duration must be more than 0")
	}
	if err := checkParams(params); err != nil || b.workload == "all" {
		return offloadColumns, true, err
	}
	for name := range strings.SplitSeq(b.workload, ",") {
		if strings.TrimSpace(name) == "global" {
			global = true
			continue
		}
		i := slices.IndexFunc(offloadColumns, func(c offloadColumn) bool { return c.name == strings.TrimSpace(name) })
		if i < 0 {
			return nil, false, fmt.Errorf("unknown --workload %q: want some of calm, busy, sessions, global, or all", name)
		}
		columns = append(columns, offloadColumns[i])
	}
	return columns, global, nil
}

// checkParams finds wrong DSN parameters before the servers start.
func checkParams(params []string) error {
	query := url.Values{}
	for _, p := range params {
		key, value, ok := strings.Cut(p, "=")
		if !ok || strings.Contains(key, ":") || slices.Contains([]string{"host", "hostaddr", "port", "service"}, key) {
			return errors.New("bench offload starts its own servers: want only parameters such as catch_up=10ms")
		}
		query.Set(key, value)
	}
	_, err := helios.ParseDSN("helios://localhost/shop?" + strings.ReplaceAll(query.Encode(), "+", "%20"))
	if err != nil {
		return cli.Unprefixed(err)
	}
	return nil
}

// measure starts the servers and runs the shop for each cell.
func (r *OffloadReport) measure(ctx context.Context, d time.Duration, says io.Writer) (err error) {
	fmt.Fprintln(says, "bench: starting a primary and a replica in a temporary directory")
	c, err := pgtest.Start(ctx, pgtest.Options{Replicas: 1})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	r.Server, err = pgtest.Value[string](ctx, c.Primary(), "SELECT 'PostgreSQL ' || split_part(current_setting('server_version'), ' ', 1)")
	if err != nil {
		return err
	}
	for _, lag := range offloadLags {
		for _, column := range r.columns {
			fmt.Fprintf(says, "bench: %s, %v added\n", column.name, lag)
			result, err := column.run(ctx, c, lag, d, r.Params)
			if err != nil {
				return err
			}
			r.Results = append(r.Results, offloadCell{column.name, lag, column.sessions, column.rate, result.Share(), result})
		}
		if r.global {
			fmt.Fprintf(says, "bench: global, %v added\n", lag)
			row, err := runInstances(ctx, c, lag, d, r.Params)
			if err != nil {
				return err
			}
			tracked, err := runTrackedInstances(ctx, c, lag, d, r.Params)
			if err != nil {
				return err
			}
			r.Global, r.Tracked = append(r.Global, row), append(r.Tracked, tracked)
		}
	}
	return nil
}

// run measures one cell, with new tables and a new *sql.DB.
func (o offloadColumn) run(ctx context.Context, c *pgtest.Cluster, lag, d time.Duration, params []string) (_ shop.Result, err error) {
	if err := shop.Prepare(ctx, c, lag); err != nil {
		return shop.Result{}, err
	}
	db, err := helios.Open(c.DSN(params...))
	if err != nil {
		return shop.Result{}, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	db.SetMaxIdleConns(shop.Workers)
	load := shop.Load{Rate: o.rate, Duration: d, Lag: lag}
	if o.sessions {
		load.Session = func(ctx context.Context, user int) context.Context {
			return helios.WithSessionID(ctx, strconv.Itoa(user))
		}
	}
	return load.Run(ctx, c, shop.DB{DB: db})
}

// stale returns the numbers of stale reads and of all reads.
func (r *OffloadReport) stale() (stale, reads int) {
	for _, cell := range r.Results {
		stale, reads = stale+cell.Stale, reads+cell.Reads
	}
	for _, row := range slices.Concat(r.Global, r.Tracked) {
		stale, reads = stale+row.Helios.Stale+row.Pgx.Stale, reads+row.Helios.Reads+row.Pgx.Reads
	}
	return stale, reads
}

// write prints the report as a table or as JSON.
func (r *OffloadReport) write(out io.Writer, asJSON bool) error {
	if asJSON {
		return cli.WriteJSON(out, r)
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "%s, 1 replica; %s, %s, %d CPUs", r.Server, r.Go, r.System, r.CPUs)
	if len(r.columns) > 0 {
		r.writeShares(w)
	}
	if r.global {
		writeInstances(w, "", r.Global)
		writeInstances(w, " and a tracker", r.Tracked)
	}
	stale, reads := r.stale()
	fmt.Fprintf(w, "\n%d of %d reads were stale\n", stale, reads)
	return w.Flush()
}

// writeShares prints the table of the workloads that have one process.
func (r *OffloadReport) writeShares(w io.Writer) {
	fmt.Fprint(w, "\nShare of the reads that the replica answered, of the possible share (and requests/s that were reached)\n\nLAG ADDED")
	for _, c := range r.columns {
		sessions := "NO SESSIONS"
		if c.sessions {
			sessions = "SESSIONS"
		}
		fmt.Fprintf(w, "\t%s, %d/S", sessions, c.rate)
	}
	for row := range slices.Chunk(r.Results, len(r.columns)) {
		fmt.Fprintf(w, "\n%d ms", row[0].Lag.Milliseconds())
		for _, cell := range row {
			fmt.Fprintf(w, "\t%5.1f %% of %5.1f %% (%.0f)", cell.Percent, cell.PossibleShare(), cell.PerSec)
		}
	}
	fmt.Fprintln(w)
}
