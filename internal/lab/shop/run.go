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
	for _, n := range c.Replicas() {
		if err := c.Lag(ctx, n, lag); err != nil {
			return err
		}
	}
	return c.WaitCaughtUp(ctx)
}

// Load describes one run of the shop.
type Load struct {
	Rate     int           // requests per second; 0 is as many as the workers can do
	Duration time.Duration // of the measurement; a fifth of it is added before, to warm up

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
	Stale     int     `json:"stale_reads"` // including those of the warm-up
}

// Share returns the percentage of the reads that replicas have answered.
func (r Result) Share() float64 { return 100 * float64(r.OnReplica) / float64(max(r.Reads, 1)) }

// Run sends the requests through client to the cluster c. The first error ends the run.
func (l Load) Run(ctx context.Context, c *pgtest.Cluster, client Client) (Result, error) {
	port, err := pgtest.Value[int](ctx, c.Primary(), "SELECT inet_server_port()")
	if err != nil {
		return Result{}, err
	}
	r := newRun(l, client, port)
	if _, err := r.measure(ctx, l.Duration/5); err != nil {
		return Result{}, err
	}
	r.result = Result{Stale: r.result.Stale}
	took, err := r.measure(ctx, l.Duration)
	r.result.PerSec = float64(r.result.Requests) / took.Seconds()
	return r.result, err
}

// run is the state of one Load.Run.
type run struct {
	Load
	client  Client
	primary int // its port
	users   []*user
	random  *rand.Rand // only for the goroutine that calls measure

	mu     sync.Mutex
	result Result // guarded by mu while measure runs
}

func newRun(l Load, client Client, primary int) *run {
	r := &run{Load: l, client: client, primary: primary, random: rand.New(rand.NewPCG(1, 2))}
	stock := new(stockLimits)
	for id := 1; id <= users; id++ {
		if l.Session != nil {
			stock = new(stockLimits)
		}
		r.users = append(r.users, &user{id: id, stock: stock, cart: map[int64]int64{}})
	}
	return r
}

// arrival is an action that waits for a worker.
type arrival struct {
	action
	visit
}

// measure sends requests for the duration d. It returns the time until the last one has ended.
func (r *run) measure(ctx context.Context, d time.Duration) (time.Duration, error) {
	arrivals := make(chan *arrival)
	workers, ctx := errgroup.WithContext(ctx)
	for range Workers {
		workers.Go(func() error {
			for a := range arrivals {
				if err := r.serve(ctx, a); err != nil {
					return err
				}
			}
			return nil
		})
	}
	begun := time.Now()
	workers.Go(func() error {
		defer close(arrivals)
		return r.arrive(ctx, arrivals, begun, d)
	})
	err := workers.Wait()
	return time.Since(begun), err
}

// arrive sends each action at its time, or later if all workers are busy.
func (r *run) arrive(ctx context.Context, arrivals chan<- *arrival, begun time.Time, d time.Duration) error {
	var next []action
	for sent := 0; sent == 0 || time.Since(begun) < d; next = next[1:] {
		if len(next) == 0 {
			next = deck(r.random)
		}
		if r.Rate > 0 {
			if early := time.Duration(sent)*time.Second/time.Duration(r.Rate) - time.Since(begun); early > 0 {
				<-time.After(early) // at most two requests long
			}
		}
		v := visit{user: r.users[r.random.IntN(users)], client: r.client, item: 1 + r.random.Int64N(products)}
		select {
		case arrivals <- &arrival{next[0], v}:
			sent += len(next[0].steps)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// serve executes the requests of an action and counts them.
func (r *run) serve(ctx context.Context, a *arrival) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if r.Session != nil {
		ctx = r.Session(ctx, a.id)
	}
	for _, step := range a.steps {
		if err := step(&a.visit, ctx); err != nil {
			return fmt.Errorf("shop: user %d: %w", a.id, err)
		}
		r.count(&a.visit)
	}
	return nil
}

func (r *run) count(v *visit) {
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
	if v.stale {
		r.result.Stale++
	}
}
