package driver_test

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/integration_test/internal/histcheck"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// checkPairs checks that no read misses the write before it, and that no statement fails.
func checkPairs(t *testing.T, db *sql.DB) {
	t.Helper()
	each := tier.Size(200, 5000) / 2 / frontClients
	for _, sessions := range []bool{false, true} {
		p := newFrontPairs(db)
		var clients sync.WaitGroup
		for range frontClients {
			clients.Go(func() {
				ctx := clientContext(t, sessions)
				for i := 0; i < each && p.pair(ctx); i++ {
				}
			})
		}
		clients.Wait()
		if len(p.errs) != 0 {
			t.Errorf("sessions %t: errors %v, want none", sessions, p.errs)
		}
		p.judge(t, fmt.Sprintf("sessions %t", sessions))
	}
}

// checkPairsThrough makes pairs before, during and after a fault. Statements may fail, but no read
// may be stale, and no write lost or doubled. Afterwards the replicas must answer reads again.
func checkPairsThrough(t *testing.T, db *sql.DB, fault func(*testing.T)) {
	t.Helper()
	p := newFrontPairs(db)
	var stopped atomic.Bool
	var clients sync.WaitGroup
	stop := func() { stopped.Store(true); clients.Wait() }
	defer stop()
	var done [frontClients]atomic.Int64
	for client := range frontClients {
		clients.Go(func() {
			ctx := clientContext(t, client%2 == 0)
			// The pause keeps the cost low while a slow failover is under way.
			for pace := time.Tick(40 * time.Millisecond); !stopped.Load(); <-pace {
				if p.pair(ctx) {
					done[client].Add(1)
				}
			}
		})
	}
	awaitEachClient := func(more int64) {
		var want [frontClients]int64
		for i := range want {
			want[i] = done[i].Load() + more
		}
		pgtest.OK(t, harness.Poll(pgtest.Context(t), 10*time.Millisecond, func() error {
			for i := range want {
				if done[i].Load() < want[i] {
					return fmt.Errorf("client %d completes no pairs; errors: %v", i, p.errors())
				}
			}
			return nil
		}))
	}
	awaitEachClient(3)
	fault(t)
	awaitEachClient(15)
	stop()
	p.judge(t, "through the fault")
	awaitReadsOnReplicas(t, db)
}

// clientContext returns the context of a client with its own session, or with that of the handle.
func clientContext(t *testing.T, session bool) context.Context {
	if session {
		return helios.WithSession(t.Context(), helios.NewSession())
	}
	return t.Context()
}

// frontPairs makes pairs of a write and reads of the written row. It is safe for concurrent use.
type frontPairs struct {
	db                       *sql.DB
	run                      int64
	ledger                   *histcheck.Ledger
	reads, onReplicas, stale atomic.Int64

	mu   sync.Mutex
	errs map[string]int // guarded by mu; by text
}

// pairRuns gives each frontPairs its own rows in the table.
var pairRuns atomic.Int64

func newFrontPairs(db *sql.DB) *frontPairs {
	return &frontPairs{db: db, run: pairRuns.Add(1), ledger: histcheck.NewLedger(), errs: map[string]int{}}
}

// pair writes a row and reads it in three ways. It reports whether all statements succeeded.
func (p *frontPairs) pair(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, harness.AwaitLimit)
	defer cancel()
	id := p.ledger.Begin()
	err := p.write(ctx, id)
	switch {
	case err == nil:
		p.ledger.End(id, histcheck.Acknowledged, 0)
	case helios.SafeToRetry(err):
		p.ledger.End(id, histcheck.Refused, 0)
	default:
		p.ledger.End(id, histcheck.Unknown, 0)
	}
	return p.ok(err) &&
		p.ok(p.read(ctx, p.db, id)) &&
		p.ok(p.read(helios.WithCatchUp(ctx, 5*time.Millisecond), p.db, id)) &&
		p.ok(helios.InTx(ctx, p.db, oneSnapshot, func(ctx context.Context, tx *sql.Tx) error { return p.read(ctx, tx, id) }))
}

// oneSnapshot begins a transaction whose first query decides what all later ones see.
var oneSnapshot = &sql.TxOptions{ReadOnly: true, Isolation: sql.LevelRepeatableRead}

// write inserts a row. Every third row is written in a transaction.
func (p *frontPairs) write(ctx context.Context, id int64) error {
	insert := func(ctx context.Context, on harness.Executor) error {
		_, err := on.ExecContext(ctx, "INSERT INTO pairs VALUES ($1, $2)", p.run, id)
		return err
	}
	if id%3 != 0 {
		return insert(ctx, p.db)
	}
	return helios.InTx(ctx, p.db, nil, func(ctx context.Context, tx *sql.Tx) error { return insert(ctx, tx) })
}

func (p *frontPairs) read(ctx context.Context, on harness.Executor, id int64) error {
	var found, replica bool
	const query = "SELECT count(*) > 0, coalesce(min(port) <> inet_server_port(), true) FROM pairs WHERE run = $1 AND id = $2"
	if err := on.QueryRowContext(ctx, query, p.run, id).Scan(&found, &replica); err != nil {
		return err
	}
	p.reads.Add(1)
	if replica {
		p.onReplicas.Add(1)
	}
	if !found {
		p.stale.Add(1)
	}
	return nil
}

// ok counts an error, and reports whether there was none.
func (p *frontPairs) ok(err error) bool {
	if err != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.errs[err.Error()]++
	}
	return err == nil
}

func (p *frontPairs) errors() map[string]int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.errs)
}

// judge fails the test if a read was stale, or if the primary's rows contradict the results of the
// writes.
func (p *frontPairs) judge(t *testing.T, when string) {
	t.Helper()
	rows, err := p.db.QueryContext(helios.Primary(pgtest.Context(t)), "SELECT id FROM pairs WHERE run = $1", p.run)
	pgtest.OK(t, err)
	defer rows.Close()
	var ids []int64
	for rows.Next() {
		var id int64
		pgtest.OK(t, rows.Scan(&id))
		ids = append(ids, id)
	}
	pgtest.OK(t, rows.Err())
	verdict := p.ledger.Judge(ids)
	t.Logf("FIGURES %s: %v; %d reads, %d on replicas; errors: %q", when, verdict, p.reads.Load(), p.onReplicas.Load(), slices.Sorted(maps.Keys(p.errors())))
	if stale := p.stale.Load(); stale != 0 {
		t.Errorf("%s: %d of %d reads missed the write before them", when, stale, p.reads.Load())
	}
	if err := verdict.Err(0); err != nil {
		t.Errorf("%s: %v", when, err)
	}
}
