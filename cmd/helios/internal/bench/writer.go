package bench

import (
	"context"
	"errors"
	"fmt"
	"runtime/pprof"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/heliosdb/helios/internal/bench/walbench"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/wait"
)

// Write number n sets the version of the row n % benchRows to n.
const (
	createVersionsSQL = `CREATE TABLE IF NOT EXISTS helios_bench.versions (id bigint PRIMARY KEY, version bigint NOT NULL) WITH (fillfactor = 50)`
	resetVersionsSQL  = `INSERT INTO helios_bench.versions SELECT generate_series(0, $1::int - 1), 0 ON CONFLICT (id) DO UPDATE SET version = 0`
	writeVersionSQL   = `UPDATE helios_bench.versions SET version = $1 WHERE id = $2`
	readVersionSQL    = `SELECT version, inet_server_port() FROM helios_bench.versions WHERE id = $1`

	writeInterval = time.Second / 500
)

// writer stands for another program. It writes on the primary of a local cluster, without helios and
// without a proxy.
type writer struct {
	port         int          // of the primary
	acknowledged atomic.Int64 // the number of the last write

	observer *pgx.Conn // for primaryCPU; nil if the primary runs in a container
	stop     context.CancelFunc
	running  errgroup.Group
}

// startWriter resets the table, waits until the replicas have it, and begins to write.
func startWriter(ctx context.Context, a *benchTarget) (_ *writer, err error) {
	primary := a.local.Primary()
	if err := primary.Exec(ctx, createVersionsSQL); err != nil {
		return nil, err
	}
	if err := primary.Exec(ctx, resetVersionsSQL, benchRows); err != nil {
		return nil, err
	}
	if err := a.local.WaitCaughtUp(ctx); err != nil {
		return nil, err
	}
	w := &writer{}
	w.port, err = pgtest.Value[int](ctx, primary, "SELECT inet_server_port()")
	if err != nil {
		return nil, err
	}
	conn, err := primary.Connect(ctx)
	if err != nil {
		return nil, err
	}
	if _, local := primary.Server().(*pgtest.LocalServer); local {
		w.observer, err = primary.Connect(ctx)
		if err != nil {
			return nil, errors.Join(err, conn.Close(ctx))
		}
	}
	ctx, w.stop = context.WithCancel(pprof.WithLabels(ctx, pprof.Labels("driver", "writer")))
	w.running.Go(func() error {
		pprof.SetGoroutineLabels(ctx)
		return errors.Join(w.write(ctx, conn), conn.Close(context.WithoutCancel(ctx)))
	})
	return w, nil
}

// write writes until ctx ends. After a delay it writes without pauses, until it has its rate again.
func (w *writer) write(ctx context.Context, conn *pgx.Conn) error {
	due := time.Now()
	for n := int64(1); ctx.Err() == nil && wait.For(ctx, time.Until(due)) == nil; n++ {
		// A cancelled write could commit after the next writer has reset the table.
		if _, err := conn.Exec(context.WithoutCancel(ctx), writeVersionSQL, n, n%benchRows); err != nil {
			return fmt.Errorf("writer: %w", err)
		}
		w.acknowledged.Store(n)
		due = due.Add(writeInterval)
	}
	return nil
}

// primaryCPU returns the CPU time of each process in the primary's pg_stat_activity, by its ID. It
// leaves out the processes that have ended, and all if this system does not tell their time.
func (w *writer) primaryCPU(ctx context.Context) (map[int]time.Duration, error) {
	times := map[int]time.Duration{}
	if w.observer == nil {
		return times, nil
	}
	var pids []int
	err := w.observer.QueryRow(ctx, "SELECT array_agg(pid) FROM pg_stat_activity WHERE pid <> pg_backend_pid()").Scan(&pids)
	for _, pid := range pids {
		if used, err := walbench.CPUOf(pid); err == nil {
			times[pid] = used
		}
	}
	return times, err
}

// close stops the writer, and returns its error if it has failed.
func (w *writer) close() error {
	w.stop()
	err := w.running.Wait()
	if w.observer != nil {
		err = errors.Join(err, w.observer.Close(context.Background()))
	}
	return err
}
