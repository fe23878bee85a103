package agent

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A client with an open transaction may finish it soon after the stop was ordered. A client that
// does not finish is disconnected.
func TestAPlannedStopLetsClientsFinish(t *testing.T) {
	tier.CI(t)
	_, n1 := foundOne(t)
	n1.exec("CREATE TABLE t (i int)")
	soon, err := n1.pg.Connect(t.Context())
	pgtest.OK(t, err)
	never, err := n1.pg.Connect(t.Context())
	pgtest.OK(t, err)
	tx, err := soon.Begin(t.Context())
	pgtest.OK(t, err)
	_, err = tx.Exec(t.Context(), "INSERT INTO t VALUES (1)")
	pgtest.OK(t, err)
	_, err = never.Exec(t.Context(), "BEGIN; INSERT INTO t VALUES (2)")
	pgtest.OK(t, err)

	stopped := make(chan failover.Stopped, 1)
	began := time.Now()
	go func() { stopped <- n1.Stop(t.Context(), 2) }()
	await(t, "the stop has begun", func() bool { return n1.promises.get().newest() == 2 })
	if err := tx.Commit(t.Context()); err != nil {
		t.Errorf("Commit while the stop waits: %v", err)
	}
	done := <-stopped
	if took := time.Since(began); done.Err != "" || took < drainLimit {
		t.Errorf("Stop() = %+v after %v, want it to wait %v for the open transaction", done, took, drainLimit)
	}
	if _, err := never.Exec(t.Context(), "COMMIT"); err == nil {
		t.Error("the transaction that outlasted the stop was committed")
	}
}

// Clients that do not know of the fence and write without a pause get an error for a write, or are
// disconnected between two writes. No write has an unknown outcome. The server takes writes when it
// is the primary again.
func TestAPlannedStopInterruptsNoWrite(t *testing.T) {
	tier.CI(t)
	m, n1 := foundOne(t)
	n1.exec("CREATE TABLE t (i int)")
	var clients sync.WaitGroup
	var acknowledged, busy atomic.Int64
	ends := make(chan error, 8)
	for range cap(ends) {
		conn, err := n1.pg.Connect(t.Context())
		pgtest.OK(t, err)
		clients.Go(func() {
			defer conn.Close(context.Background())
			busy.Add(1)
			for {
				if _, err := conn.Exec(context.Background(), "INSERT INTO t VALUES (1)"); err != nil {
					ends <- err
					return
				}
				acknowledged.Add(1)
			}
		})
	}
	await(t, "all clients write", func() bool { return busy.Load() == int64(cap(ends)) && acknowledged.Load() > 100 })

	epoch := m.fence()
	if done := n1.Stop(pgtest.Context(t), epoch); done.Err != "" {
		t.Fatalf("Stop() = %+v", done)
	}
	clients.Wait()
	close(ends)
	refused := 0
	for err := range ends { // the other clients were disconnected between two writes
		if isRefusal(err) {
			refused++
		}
	}
	t.Logf("FIGURES %d of %d clients were refused a write", refused, cap(ends))
	m.elect(n1, async)
	m.promote(n1, failover.Promote{Node: "n1", Epoch: epoch})
	if got := n1.count("t"); int64(got) != acknowledged.Load() {
		t.Errorf("%d rows exist, but %d were acknowledged", got, acknowledged.Load())
	}
	n1.exec("INSERT INTO t VALUES (2)")
}

// On a busy machine, a commit that began long before the stop may still wait for its confirmation.
// The stop waits for it too.
func TestAPlannedStopWaitsForOldCommits(t *testing.T) {
	tier.CI(t)
	_, n1 := foundOne(t)
	n1.exec("CREATE TABLE t (i int)")
	client, observer := n1.conn(), n1.conn()
	var walsender int
	pgtest.OK(t, observer.QueryRow(t.Context(), "SELECT pid FROM pg_stat_replication").Scan(&walsender))
	pgtest.OK(t, syscall.Kill(walsender, syscall.SIGSTOP))
	committed := make(chan error, 1)
	go func() {
		_, err := client.Exec(context.Background(), "INSERT INTO t VALUES (1)")
		committed <- err
	}()
	await(t, "the commit waits for its confirmation", func() bool {
		var waits bool
		pgtest.OK(t, observer.QueryRow(t.Context(), "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep')").Scan(&waits))
		return waits
	})
	late, err := n1.drainer.sessions(t.Context(), lateWritesSQL, 0, 0)
	pgtest.OK(t, syscall.Kill(walsender, syscall.SIGCONT))
	if late != 1 || err != nil {
		t.Errorf("the stop would wait for %d writes, %v; want 1", late, err)
	}
	pgtest.OK(t, <-committed)
}

// A stop may fail after the server began to refuse writes. After its next election, the server
// accepts writes again, even if it has ended in between.
func TestWritesAreAcceptedAfterAFailedStop(t *testing.T) {
	tier.CI(t)
	m, n1 := foundOne(t)
	n1.exec("CREATE TABLE t (i int)")
	for name, end := range map[string]func() error{
		"it runs still": func() error { return nil },
		"it was ended":  func() error { return n1.pg.Stop(t.Context(), pgctl.Immediate) },
	} {
		t.Run(name, func(t *testing.T) {
			epoch := m.fence()
			pgtest.OK(t, n1.lockServer(t.Context())) // hold the lock, as a stop does: no other action may run
			pgtest.OK(t, n1.drainer.refuseWrites(t.Context()))
			_, err := n1.conn().Exec(t.Context(), "INSERT INTO t VALUES (1)")
			if !isRefusal(err) {
				t.Errorf("a write before the stop = %v, want error 25006", err)
			}
			pgtest.OK(t, end())
			n1.unlockServer()
			m.elect(n1, async)
			m.promote(n1, failover.Promote{Node: "n1", Epoch: epoch})
			n1.exec("INSERT INTO t VALUES (1)")
		})
	}
}

// isRefusal reports whether a read-only server refused a write.
func isRefusal(err error) bool {
	refused, ok := errors.AsType[*pgconn.PgError](err)
	return ok && refused.Code == "25006"
}
