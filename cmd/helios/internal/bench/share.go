package bench

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/bench/rivals"
	"github.com/heliosdb/helios/internal/wait"
)

const (
	// slowEvery is the number of reads of which one is slow, in the workloads with slow reads.
	slowEvery = 100
	// slowTime is the time for which a read sleeps, or a table is locked.
	slowTime = 10 * time.Millisecond
	// lockPause is the time between two locks.
	lockPause = 40 * time.Millisecond
)

func isSlow(i int) bool { return i%slowEvery == slowEvery-1 }

// sharing compares pgxpool with the ways to read through helios.
func sharing(ctx context.Context, a *benchTarget, clients int) (*driverSet, error) {
	o, read := a.options(clients), func(d *rivals.Driver) rivals.Operation { return d.Read }
	f, err := againstPool(ctx, o, read)
	if err != nil {
		return f, err
	}
	d, err := o.Helios(nil)
	if err := f.add(d, err, "helios+sessions", func(d *rivals.Driver) rivals.Operation { return inSessions(d.Read, clients) }); err != nil {
		return f, err
	}
	d, err = o.HeliosPgx()
	if err := f.add(d, err, rivals.NameHeliosPgx, read); err != nil {
		return f, err
	}
	d, err = o.Helios(func(cfg *helios.Config) { cfg.ShareReads = helios.ShareOff })
	return f, f.add(d, err, "share_reads=off", read)
}

// inSessions spreads the operations over n sessions.
func inSessions(do rivals.Operation, n int) rivals.Operation {
	sessions := make([]*helios.Session, n)
	for i := range sessions {
		sessions[i] = helios.NewSession()
	}
	return func(ctx context.Context, i int) error { return do(helios.WithSession(ctx, sessions[i%n]), i) }
}

// againstPool opens pgxpool as the baseline, and helios.
func againstPool(ctx context.Context, o *rivals.Options, choose func(*rivals.Driver) rivals.Operation) (*driverSet, error) {
	f := &driverSet{}
	d, err := o.Pool(ctx)
	if err := f.add(d, err, rivals.NamePool, choose); err != nil {
		return f, err
	}
	d, err = o.Helios(nil)
	return f, f.add(d, err, rivals.NameHelios, choose)
}

// withSlowReads returns a workload in which one read in a hundred is slow. The latencies are those of the other
// reads. All reads run on the primary, where a lock takes effect at once.
func withSlowReads(reads func(*rivals.Driver) (usual, slow rivals.Operation)) func(context.Context, *benchTarget, int) (*driverSet, error) {
	return func(ctx context.Context, a *benchTarget, clients int) (*driverSet, error) {
		f, err := againstPool(ctx, a.options(clients), func(d *rivals.Driver) rivals.Operation {
			usual, slow := reads(d)
			return func(ctx context.Context, i int) error {
				if d.Cluster != nil {
					ctx = helios.Primary(ctx)
				}
				if isSlow(i) {
					return slow(ctx, i)
				}
				return usual(ctx, i)
			}
		})
		for i := range f.contestants {
			f.contestants[i].Untimed = isSlow
		}
		return f, err
	}
}

// sleeping has a text of its own for the slow reads.
func sleeping(d *rivals.Driver) (usual, slow rivals.Operation) { return d.Read, d.Sleep(slowTime) }

// sleepingAlike has one text for all reads.
func sleepingAlike(d *rivals.Driver) (usual, slow rivals.Operation) {
	return d.Sleep(0), d.Sleep(slowTime)
}

// locking reads from a second table, which another connection locks again and again.
func locking(ctx context.Context, a *benchTarget, clients int) (*driverSet, error) {
	f, err := withSlowReads(func(d *rivals.Driver) (usual, slow rivals.Operation) { return d.Read, d.ReadLocked })(ctx, a, clients)
	if err != nil {
		return f, err
	}
	var locker sync.WaitGroup
	var failure error
	ctx, stop := context.WithCancel(ctx)
	locker.Go(func() {
		for failure == nil && wait.For(ctx, lockPause) == nil {
			failure = a.lock(context.WithoutCancel(ctx))
		}
	})
	f.stop = func() error {
		stop()
		locker.Wait()
		return failure
	}
	return f, nil
}

// lock locks the second table for slowTime.
func (a *benchTarget) lock(ctx context.Context) error {
	tx, err := a.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if _, err = tx.ExecContext(ctx, rivals.LockSQL); err == nil {
		err = wait.For(ctx, slowTime)
	}
	return errors.Join(err, tx.Rollback())
}
