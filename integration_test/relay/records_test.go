package relay_test

import (
	"context"
	"errors"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

// A Go program that runs a relay can subscribe to the WAL records as they arrive.
func TestAProgramSubscribesToTheRecordsOfARelay(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{})
	ctx := pgtest.Context(t)
	primary := c.Primary()
	conn := primary.Conn(t)
	r := startRelay(t, primary.Server().Conninfo("relay"))
	harness.Await(t, "the relay to receive WAL", func() bool { return r.Status().Head != 0 })
	harness.PgxExec(t, ctx, conn, "CREATE TABLE told (id int)")
	from := harness.WrittenOn(ctx, t, primary)
	buffer := r.Replicator().Buffer()
	following, err := buffer.Subscribe(ctx, "audit", from)
	pgtest.OK(t, err)
	defer following.Close()

	harness.PgxExec(t, ctx, conn, "INSERT INTO told SELECT generate_series(1, 500)")
	xid := harness.PgxValue[uint32](t, ctx, conn, "SELECT xmin::text::bigint FROM told LIMIT 1")
	inserts := 0
	for {
		e, err := following.Next()
		pgtest.OK(t, err)
		if e.TxnID != xid {
			continue
		}
		if e.Operation == "COMMIT" {
			if e.Timestamp.IsZero() {
				t.Error("a commit record has no timestamp")
			}
			break
		}
		if (e.Manager == wal.ManagerHeap && e.Operation == "INSERT") || e.Operation == "INSERT+INIT" {
			inserts++
		}
	}
	if inserts != 500 {
		t.Errorf("got %d insert records, want 500", inserts)
	}
	again, err := buffer.EntriesFrom(from, 100)
	if err != nil || len(again) != 100 || again[0].LSN < from {
		t.Errorf("EntriesFrom(%s, 100) = %d entries, %v", from, len(again), err)
	}
	waiting, cancel := context.WithCancel(ctx)
	idle, err := buffer.Subscribe(waiting, "idle", buffer.Head())
	pgtest.OK(t, err)
	defer idle.Close()
	cancel()
	for {
		if _, err := idle.Next(); errors.Is(err, context.Canceled) {
			break
		} else if err != nil {
			t.Fatalf("Next after the context's end = %v, want context.Canceled", err)
		}
	}
}
