package companion_test

import (
	"context"
	"database/sql"
	"flag"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

var pauseRounds = flag.Int("pause-rounds", 2, "number of crashes, and of switchovers, in TestAFailoverIsOnlyAPause")

// A busyProgram writes and reads in all usual ways. Each write adds a row with a new id.
type busyProgram struct {
	pool *heliospgx.Pool
	last atomic.Int64 // the highest id so far
}

const addRow = "INSERT INTO rows VALUES ($1)"

// steps returns the things that the program does. Each gets its own goroutine.
func (p *busyProgram) steps() map[string]func(context.Context) error {
	db := p.pool.DB()
	writeAndRead := func(ctx context.Context) error {
		var id, n int
		err := db.QueryRowContext(ctx, addRow+" RETURNING id", p.last.Add(1)).Scan(&id)
		if err == nil {
			err = db.QueryRowContext(ctx, "SELECT count(*) FROM rows WHERE id = $1", id).Scan(&n)
		}
		if err == nil && n != 1 {
			err = errStaleRead
		}
		return err
	}
	own := helios.NewSession()
	return map[string]func(context.Context) error{
		"write and read": writeAndRead,
		"in a session":   func(ctx context.Context) error { return writeAndRead(helios.WithSession(ctx, own)) },
		"no change": func(ctx context.Context) error {
			_, err := db.ExecContext(ctx, "UPDATE rows SET id = 0 WHERE id < 0")
			return err
		},
		"batch": func(ctx context.Context) error {
			var b pgx.Batch
			b.Queue("SELECT 1")
			b.Queue(addRow, p.last.Add(1))
			b.Queue(addRow, p.last.Add(1))
			return p.pool.SendBatch(ctx, &b).Close()
		},
		"InTx": func(ctx context.Context) error {
			id := p.last.Add(1)
			return helios.InTx(ctx, db, nil, func(ctx context.Context, tx *sql.Tx) error {
				_, err := tx.ExecContext(ctx, addRow, id)
				return err
			})
		},
		"read-only InTx": func(ctx context.Context) error {
			return helios.InTx(ctx, db, &sql.TxOptions{ReadOnly: true}, func(ctx context.Context, tx *sql.Tx) error {
				return tx.QueryRowContext(ctx, "SELECT count(*) FROM rows WHERE id = 1").Scan(new(int))
			})
		},
	}
}

// startBusyProgram runs the program with resolve=all. Each step runs at most once in the interval, or
// without pauses if that is 0. The function finish ends the program, and checks that it has seen no error
// and that each of its rows exists once.
func startBusyProgram(t *testing.T, c *companions.Cluster, interval time.Duration) (p *busyProgram, finish func()) {
	t.Helper()
	pool, err := heliospgx.Open(c.DSN()+"&resolve=all&failover_wait=2m", helios.WithDialFunc(c.Dial))
	pgtest.OK(t, err)
	harness.Exec(t, t.Context(), pool.DB(), "CREATE TABLE rows (id bigint); CREATE INDEX ON rows (id)")
	p = &busyProgram{pool: pool}
	var running sync.WaitGroup
	var done atomic.Bool
	stop := func() { done.Store(true); running.Wait() }
	t.Cleanup(func() { stop(); pool.Close() })
	for name, step := range p.steps() {
		running.Go(func() {
			for pace := time.Tick(interval); !done.Load(); {
				if err := step(t.Context()); err != nil {
					t.Errorf("%s: %v", name, err)
					return
				}
				if pace != nil {
					<-pace
				}
			}
		})
	}
	return p, func() {
		t.Helper()
		stop()
		got := harness.Value[string](t, t.Context(), pool.DB(), "SELECT count(*) || ' ' || count(DISTINCT id) FROM rows")
		if want := fmt.Sprint(p.last.Load(), p.last.Load()); got != want {
			t.Errorf("numbers of rows and of distinct rows: %s, want %s", got, want)
		}
		t.Logf("FIGURES %d rows, %d commits resolved", p.last.Load(), harness.ClusterOf(t, pool.DB()).Stats().Resolved)
	}
}

// In semisync, with companion= and resolve=all, a program sees no error in a crash or a switchover, and
// each of its rows exists once.
func TestAFailoverIsOnlyAPause(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 3, Flags: []string{"--replication_mode=semisync", "--k=1"}})
	p, finish := startBusyProgram(t, c, 0)
	r := operator(t, c.Nodes...)

	for round := range 2 * *pauseRounds {
		harness.Await(t, "both standbys confirm commits", func() bool {
			o, err := r.Cluster(t.Context())
			return err == nil && len(o.SyncSet.Members) == 2 && !slices.Contains(o.SyncSet.Members, o.Primary)
		})
		old, before := primaryOf(t, c), p.last.Load()
		harness.Await(t, "more writes", func() bool { return p.last.Load() > before+50 || t.Failed() })
		if round%2 == 0 {
			pgtest.OK(t, machineCrashes.inject(old))
			awaitBulletin(t, c, "another node is the primary", companions.NewPrimary(old.Name))
			pgtest.OK(t, machineCrashes.repair(old))
		} else if _, err := r.Switchover(pgtest.Context(t), ""); err != nil {
			t.Log("switchover:", err) // a busy machine may give it up, which the program must not notice either
		}
		awaitBulletin(t, c, "all nodes are healthy", companions.Healthy(3))
	}
	finish()
}
