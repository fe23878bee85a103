// Command rivals runs the shop of helios bench offload with helios, GORM's dbresolver, PgBouncer and
// Pgpool-II, on a primary and a replica that it starts. It prints a table in Markdown.
// It is not an example: it is in this module because it needs GORM. make bench runs it.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/heliosdb/helios/internal/bench/shop"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// rounds is how often the throughput of each rival is measured. The rivals take turns.
const rounds = 3

var lags = []time.Duration{0, 5 * time.Millisecond, 50 * time.Millisecond}

// bench is one run of the command.
type bench struct {
	poolers  string
	rate     int
	duration time.Duration
	cluster  *pgtest.Cluster
}

func main() {
	var b bench
	flag.StringVar(&b.poolers, "poolers", "", "`DIR` with pgbouncer and pgpool, see scripts/get-poolers; without it they are left out")
	flag.IntVar(&b.rate, "rate", 500, "requests per second")
	flag.DurationVar(&b.duration, "duration", 5*time.Second, "of each measurement")
	flag.Parse()
	log.SetFlags(0)
	log.SetPrefix("rivals: ")
	if b.rate <= 0 || b.duration <= 0 || flag.NArg() > 0 {
		log.Fatal("want no arguments, and -rate and -duration above 0")
	}
	if err := b.run(); err != nil {
		log.Fatal(err)
	}
}

// row has the results of one rival.
type row struct {
	rival
	paced  []shop.Result // for each lag
	perSec []float64     // for each round
}

func (b *bench) run() (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	b.cluster, err = pgtest.Start(ctx, pgtest.Options{Replicas: 1})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.cluster.Close()) }()
	var rows []*row
	for _, r := range rivals {
		if !r.pooler || b.poolers != "" {
			rows = append(rows, &row{rival: r})
		}
	}
	for _, lag := range lags {
		log.Printf("%d requests/s, %v added", b.rate, lag)
		for _, r := range rows {
			result, err := b.measure(ctx, r.rival, lag, b.rate)
			if err != nil {
				return fmt.Errorf("%s: %w", r.name, err)
			}
			r.paced = append(r.paced, result)
		}
	}
	for round := range rounds {
		log.Printf("throughput, round %d of %d", round+1, rounds)
		for _, r := range rows {
			result, err := b.measure(ctx, r.rival, 0, 0)
			if err != nil {
				return fmt.Errorf("%s: %w", r.name, err)
			}
			r.perSec = append(r.perSec, result.PerSec)
		}
	}
	b.print(rows)
	return nil
}

// measure runs the shop once, with new tables, connections and proxies.
func (b *bench) measure(ctx context.Context, r rival, lag time.Duration, rate int) (_ shop.Result, err error) {
	if err := shop.Prepare(ctx, b.cluster, lag); err != nil {
		return shop.Result{}, err
	}
	s := &setup{cluster: b.cluster, poolers: b.poolers}
	defer func() { err = errors.Join(err, s.close()) }()
	client, err := r.open(s, ctx)
	if err != nil {
		return shop.Result{}, err
	}
	return shop.Load{Rate: rate, Duration: b.duration, Session: r.session}.Run(ctx, b.cluster, client)
}

func (b *bench) print(rows []*row) {
	fmt.Println("| client | on the replica: 0, 5, 50 ms | stale reads: 0, 5, 50 ms | of these, not directly after the write | throughput |")
	fmt.Println("|---|---|---|---|---|")
	for _, r := range rows {
		p := r.paced
		later := func(r shop.Result) int { return r.Stale - r.StaleAfterWrite }
		var ratios []float64
		for i, perSec := range r.perSec {
			ratios = append(ratios, perSec/rows[0].perSec[i])
		}
		fmt.Printf("| %s | %.0f, %.0f, %.0f %% | %d, %d, %d | %d, %d, %d | ×%.2f |\n", r.name, p[0].Share(), p[1].Share(), p[2].Share(),
			p[0].Stale, p[1].Stale, p[2].Stale, later(p[0]), later(p[1]), later(p[2]), median(ratios))
	}
	fmt.Printf("\nEach cell has %d reads, and the warm-up. ×1 is %.0f requests/s.\n", rows[0].paced[0].Reads, median(rows[0].perSec))
	for _, r := range rows {
		for i, p := range r.paced {
			if p.PerSec < 0.95*float64(b.rate) {
				fmt.Printf("%s reached only %.0f of %d requests/s at %v.\n", r.name, p.PerSec, b.rate, lags[i])
			}
		}
	}
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }
