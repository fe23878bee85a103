package shop

import (
	"context"
	_ "embed"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/heliosdb/helios/internal/lab/pgtest"
)

//go:embed schema.sql
var schema string

// Workers is the highest number of concurrent requests.
const Workers = 32

// Prepare creates the tables anew, and then makes the replicas replay each commit with a delay of
// lag. Each [Load.Run] needs new tables.
func Prepare(ctx context.Context, c *pgtest.Cluster, lag time.Duration) error {
	sizes := strings.NewReplacer("{users}", strconv.Itoa(users), "{categories}", strconv.Itoa(categories), "{products}", strconv.Itoa(products))
	if err := c.Primary().Exec(ctx, sizes.Replace(schema)); err != nil {
		return err
	}
	if err := c.WaitCaughtUp(ctx); err != nil {
		return err
	}
	for _, n := range c.Replicas() {
		if err := c.Lag(ctx, n, lag); err != nil {
			return err
		}
	}
	return nil
}

// Load describes one run of the shop.
type Load struct {
	Rate     int           // requests per second; 0 is as many as the workers can do
	Duration time.Duration // of the measurement; a fifth of it is added before, to warm up
	Lag      time.Duration // that was given to Prepare; only for Result.Possible

	// Session returns the context for the requests of a user. If it is nil, there are no
	// sessions, and each read must see the writes of all users.
	Session func(ctx context.Context, user int) context.Context
}

// Result has the counts of a run. A request is a read, a write, or the checkout transaction.
type Result struct {
	Requests  int     `json:"requests"`
	PerSec    float64 `json:"requests_per_second"` // the rate that was reached
	Reads     int     `json:"reads"`               // outside transactions
	OnReplica int     `json:"reads_on_replicas"`
	Possible  int     `json:"reads_possible_on_replicas"` // began at least Load.Lag after the writes that they must see
	Stale     int     `json:"stale_reads"`                // including those of the warm-up

	// StaleAfterWrite is the part of Stale that directly followed the user's write. A program
	// can avoid these by hand, with a read on the primary.
	StaleAfterWrite int `json:"stale_reads_after_write"`
}

// Share returns the percentage of the reads that replicas have answered.
func (r Result) Share() float64 { return 100 * float64(r.OnReplica) / float64(max(r.Reads, 1)) }

// PossibleShare returns the percentage of the reads that replicas could answer without waiting.
func (r Result) PossibleShare() float64 { return 100 * float64(r.Possible) / float64(max(r.Reads, 1)) }

// Run sends the requests through client to the cluster c. The first error ends the run.
func (l Load) Run(ctx context.Context, c *pgtest.Cluster, client Client) (Result, error) {
	port, err := pgtest.Value[int](ctx, c.Primary(), "SELECT inet_server_port()")
	if err != nil {
		return Result{}, err
	}
	r := newRun(l, client, port)
	if _, err := r.measure(ctx, l.Duration/5, r.serve); err != nil {
		return Result{}, err
	}
	r.result = Result{Stale: r.result.Stale, StaleAfterWrite: r.result.StaleAfterWrite}
	took, err := r.measure(ctx, l.Duration, r.serve)
	r.result.PerSec = float64(r.result.Requests) / took.Seconds()
	return r.result, err
}

// run is the state of one Load.Run.
type run struct {
	Load
	client  Client
	primary int // its port
	users   []*user
	random  *rand.Rand // only for arrive

	mu     sync.Mutex
	result Result // guarded by mu while measure runs
}

func newRun(l Load, client Client, primary int) *run {
	r := &run{Load: l, client: client, primary: primary, random: rand.New(rand.NewPCG(1, 2))}
	stock, recent := new(stockLimits), new(recentWrites)
	for id := 1; id <= users; id++ {
		if l.Session != nil {
			stock, recent = new(stockLimits), new(recentWrites)
		}
		r.users = append(r.users, &user{id: id, stock: stock, recent: recent, cart: map[int64]int64{}})
	}
	return r
}

// measure gives pages to serve for the duration d. It returns the time until the last one has ended.
func (r *run) measure(ctx context.Context, d time.Duration, serve func(context.Context, page) error) (time.Duration, error) {
	pages := make(chan page)
	workers, ctx := errgroup.WithContext(ctx)
	for range Workers {
		workers.Go(func() error {
			for p := range pages {
				if err := serve(ctx, p); err != nil {
					return err
				}
			}
			return nil
		})
	}
	begun := time.Now()
	workers.Go(func() error {
		defer close(pages)
		return r.arrive(ctx, pages, begun, d)
	})
	err := workers.Wait()
	return max(d, time.Since(begun)), err
}

// arrive sends each page at its time, or later if all workers are busy.
func (r *run) arrive(ctx context.Context, pages chan<- page, begun time.Time, d time.Duration) error {
	for round := 0; ; round++ {
		for _, p := range schedule(r.random, r.Rate, round) {
			if p.due >= d || time.Since(begun) >= d {
				return nil
			}
			if early := p.due - time.Since(begun); early > 0 {
				<-time.After(early) // some milliseconds
			}
			select {
			case pages <- p:
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
	}
}

// serve executes the requests of a page and counts them.
func (r *run) serve(ctx context.Context, p page) error {
	u := r.users[p.user]
	u.mu.Lock()
	defer u.mu.Unlock()
	if r.Session != nil {
		ctx = r.Session(ctx, u.id)
	}
	for _, a := range p.actions {
		for i, step := range a.steps {
			v := visit{user: u, client: r.client, item: a.item}
			before, begun := u.recent.now(), time.Now()
			if err := step(&v, ctx); err != nil {
				return fmt.Errorf("shop: user %d: %w", u.id, err)
			}
			if r.Session != nil {
				v.table = anyTable // a session sees all its writes
			}
			if v.port == 0 {
				u.recent.add(v.table)
			}
			r.count(&v, i > 0, before.replayed(v.table, begun, r.Lag))
		}
	}
	return nil
}

func (r *run) count(v *visit, afterWrite, possible bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.result.Requests++
	if v.port == 0 {
		return
	}
	r.result.Reads++
	if v.port != r.primary {
		r.result.OnReplica++
	}
	if possible {
		r.result.Possible++
	}
	if v.stale {
		r.result.Stale++
		if afterWrite {
			r.result.StaleAfterWrite++
		}
	}
}
