package companion_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/integration_test/internal/histcheck"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// registerClients are clients that read and write numbered registers, the rows of one table, until
// they are stopped.
type registerClients struct {
	t       *testing.T
	db      *sql.DB
	running sync.WaitGroup
	done    atomic.Int64 // operations that have ended
	lost    atomic.Int64 // ErrWriteLost errors that sessions received
}

// startRegisterClients creates the table and starts clients. Each client calls the function live
// repeatedly until ctx ends.
func startRegisterClients(ctx context.Context, k *ledgerWriters, clients int, live func(ctx context.Context, r *registerClients, me int)) *registerClients {
	k.t.Helper()
	r := &registerClients{t: k.t.(*testing.T), db: k.db}
	harness.Exec(r.t, pgtest.Context(k.t), k.db, "CREATE TABLE registers (k int PRIMARY KEY, v bigint NOT NULL)")
	harness.Exec(r.t, pgtest.Context(k.t), k.db, "INSERT INTO registers SELECT n, 0 FROM generate_series(0, 9) n")
	for me := range clients {
		r.running.Go(func() {
			tick := time.NewTicker(10 * time.Millisecond)
			defer tick.Stop()
			for ctx.Err() == nil {
				live(ctx, r, me)
				<-tick.C
			}
		})
	}
	return r
}

// await returns when n more operations have ended.
func (r *registerClients) await(n int64) {
	r.t.Helper()
	want := r.done.Load() + n
	harness.Await(r.t, fmt.Sprintf("%d more operations", n), func() bool { return r.done.Load() >= want })
}

// budget returns a context for one operation. It has the values of ctx and ends after 30 s, even if
// ctx ends earlier.
func budget(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second)
}

// Where commits wait for a standby, registers are linearizable through every kind of failover. Half of
// the clients read on replicas.
func TestRegistersAreLinearizableThroughFailovers(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 3, Flags: []string{"--replication_mode=semisync", "--k=1"}})
	k := startLedgerWriters(t, c, 1)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	history := histcheck.NewRegisters()
	var values, onReplicas atomic.Int64
	r := startRegisterClients(ctx, k, 4, func(ctx context.Context, r *registerClients, me int) {
		ctx, cancel := budget(helios.WithConsistency(ctx, helios.Strong))
		defer cancel()
		ctx = helios.WithCatchUp(ctx, time.Duration(me%2)*time.Second)
		register := rand.IntN(3)
		if rand.IntN(2) == 0 {
			op := history.Read(me, register)
			var v int64
			var replica int64
			if err := r.db.QueryRowContext(ctx, "SELECT v, pg_is_in_recovery()::int FROM registers WHERE k = $1", register).Scan(&v, &replica); err != nil {
				r.t.Errorf("read: %v", err)
				return
			}
			op.Done(v)
			onReplicas.Add(replica)
		} else {
			v := values.Add(1)
			op := history.Write(me, register, v)
			_, err := r.db.ExecContext(ctx, "UPDATE registers SET v = $2 WHERE k = $1", register, v)
			switch {
			case errors.Is(err, helios.ErrOutcomeUnknown):
				op.Unknown()
				return
			case err != nil:
				op.Unknown()
				r.t.Errorf("write: %v", err)
				return
			}
			op.Done(v)
		}
		r.done.Add(1)
	})
	harness.Await(t, "strong reads on replicas", func() bool { return onReplicas.Load() >= 10 })
	goThroughFailovers(t, c, k, r)
	stop()
	r.running.Wait()
	t.Logf("FIGURES %d operations, %d of them reads on replicas", r.done.Load(), onReplicas.Load())
	if err := history.Check(harness.AwaitLimit, filepath.Join(t.ArtifactDir(), "registers.html")); err != nil {
		t.Error(err)
	}
	k.audit(0)
}

// goThroughFailovers causes a crash of the primary, a freeze of the next one, and a switchover.
// With -short it causes only the crash.
func goThroughFailovers(t *testing.T, c *companions.Cluster, k *ledgerWriters, r *registerClients) {
	t.Helper()
	r.await(100)
	failOverOnce(t, c, k, machineCrashes)
	r.await(100)
	if testing.Short() {
		return
	}
	failOverOnce(t, c, k, machineFreezes)
	r.await(100)
	switchOnce(t, c, k, standbyOf(t, c))
	r.await(100)
}

// A session never reads a value older than one that it has written or read before, unless it
// receives ErrWriteLost. A value that it has read may come from a write with an unknown outcome.
func TestSessionsReadTheirWritesThroughFailovers(t *testing.T) {
	tier.CI(t)
	c := startCompanions(t, companions.Options{Nodes: 3})
	k := startLedgerWriters(t, c, 1)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	type sessionState struct {
		session    *helios.Session
		joined     sync.Once
		least, max int64 // last value acknowledged or read, and highest value tried
	}
	sessions := make([]sessionState, 6)
	for i := range sessions {
		sessions[i].session = helios.NewSession()
	}
	cluster := harness.ClusterOf(t, k.db)
	r := startRegisterClients(ctx, k, len(sessions), func(ctx context.Context, r *registerClients, me int) {
		v := &sessions[me]
		v.joined.Do(func() { v.session.Advance(cluster.Token()) }) // from here on the session reads only from nodes that have the table
		ctx, cancel := budget(helios.WithSession(ctx, v.session))
		defer cancel()
		if rand.IntN(3) == 0 {
			v.max++
			_, err := r.db.ExecContext(ctx, "UPDATE registers SET v = $2 WHERE k = $1", me, v.max)
			switch {
			case errors.Is(err, helios.ErrOutcomeUnknown):
			case errors.Is(err, helios.ErrWriteLost):
				v.least = 0
				r.lost.Add(1)
			case err != nil:
				r.t.Errorf("write: %v", err)
			default:
				v.least = v.max
			}
		} else {
			var got int64
			err := r.db.QueryRowContext(ctx, "SELECT v FROM registers WHERE k = $1", me).Scan(&got)
			switch {
			case errors.Is(err, helios.ErrWriteLost):
				v.least = 0
				r.lost.Add(1)
			case err != nil:
				r.t.Errorf("read: %v", err)
			case got < v.least || got > v.max:
				r.t.Errorf("session %d read %d, want %d, which it has seen, to %d, which it has tried to write", me, got, v.least, v.max)
			default:
				v.least = got
			}
		}
		r.done.Add(1)
	})
	goThroughFailovers(t, c, k, r)
	stop()
	r.running.Wait()
	t.Logf("FIGURES %d operations, %d times a session received ErrWriteLost", r.done.Load(), r.lost.Load())
	k.audit(2 * inFlight(1))
}
