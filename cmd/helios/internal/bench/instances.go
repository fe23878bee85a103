package bench

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/bench/shop"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// The workload "global" of bench offload.
const (
	instances     = 4
	instancesRate = 500 // requests per second, of all instances together

	// instanceVariable makes bench offload an instance of the shop. It has the DSNs of helios and pgx,
	// with a space between them.
	instanceVariable = "HELIOS_BENCH_INSTANCE"
)

// instancesRow is the result of the shop as several processes, at one lag.
type instancesRow struct {
	Lag       time.Duration `json:"added_lag_ns"`
	Processes int           `json:"processes"`
	Rate      int           `json:"offered_per_second"`
	Percent   float64       `json:"percent_on_replicas"`
	P50Ratio  float64       `json:"p50_ratio"` // helios divided by pgx; 0 if one of them has no reads
	Helios    shop.Side     `json:"helios"`
	Pgx       shop.Side     `json:"pgx"`
}

// runInstances measures one row, with new tables and new processes.
func runInstances(ctx context.Context, c *pgtest.Cluster, lag, d time.Duration, params []string) (instancesRow, error) {
	self, err := os.Executable()
	if err != nil {
		return instancesRow{}, err
	}
	if err := shop.Prepare(ctx, c, lag); err != nil {
		return instancesRow{}, err
	}
	dsns := c.DSN(slices.Concat(params, []string{"consistency=global"})...) + " " + c.Primary().DSN()
	commands := make([]*exec.Cmd, instances)
	for i := range commands {
		commands[i] = exec.CommandContext(ctx, self, "bench", "offload")
		commands[i].Args[0] = "helios" // with this name, a test program runs the command too
		commands[i].Env = append(os.Environ(), instanceVariable+"="+dsns)
	}
	sides, err := shop.Compare(ctx, c, commands, instancesRate, d)
	row := instancesRow{Lag: lag, Processes: instances, Rate: instancesRate, Percent: sides[0].Share(), Helios: sides[0], Pgx: sides[1]}
	if row.Pgx.P50 > 0 {
		row.P50Ratio = float64(row.Helios.P50) / float64(row.Pgx.P50)
	}
	return row, err
}

// runTrackedInstances is runInstances with a tracker of tables.
func runTrackedInstances(ctx context.Context, c *pgtest.Cluster, lag, d time.Duration, params []string) (instancesRow, error) {
	address, stop, err := startTracker(ctx, c.Primary())
	if err != nil {
		return instancesRow{}, err
	}
	defer stop()
	return runInstances(ctx, c, lag, d, slices.Concat(params, []string{"tracker=" + address, "companion_sslmode=disable"}))
}

// serveInstance is the work of a process that runInstances has started.
func serveInstance(ctx context.Context, s cli.Streams, dsns string) (err error) {
	clusterDSN, primaryDSN, _ := strings.Cut(dsns, " ")
	cluster, err := helios.Open(clusterDSN)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.Close()) }()
	primary, err := sql.Open("pgx", primaryDSN)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, primary.Close()) }()
	cluster.SetMaxIdleConns(shop.Workers)
	primary.SetMaxIdleConns(shop.Workers)
	return shop.Serve(ctx, s.In, s.Out, [2]shop.Client{shop.DB{DB: cluster}, shop.DB{DB: primary}})
}

// writeInstances prints the rows to a tabwriter. also completes the title.
func writeInstances(w io.Writer, also string, rows []instancesRow) {
	fmt.Fprintf(w, "\nReads of %d processes with consistency=global%s, %d requests/s, next to pgx on the primary\n\n", instances, also, instancesRate)
	fmt.Fprintln(w, "LAG ADDED\tREADS\tSTALE\tON THE REPLICA\tP50\tP50 OF PGX")
	for _, r := range rows {
		fmt.Fprintf(w, "%d ms\t%d\t%d\t%.1f %%\t%s ×%.2f\t%s\n", r.Lag.Milliseconds(), r.Helios.Reads, r.Helios.Stale, r.Percent,
			inMicroseconds(float64(r.Helios.P50)), r.P50Ratio, inMicroseconds(float64(r.Pgx.P50)))
	}
}
