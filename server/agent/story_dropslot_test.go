package agent

import (
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/internal/logical"
)

// A beforeQuery is a tracer that sees each statement before it is sent.
type beforeQuery func(sql string)

// TraceQueryStart implements pgx.QueryTracer.
func (f beforeQuery) TraceQueryStart(ctx context.Context, _ *pgx.Conn, q pgx.TraceQueryStartData) context.Context {
	f(q.SQL)
	return ctx
}

// TraceQueryEnd implements pgx.QueryTracer.
func (beforeQuery) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// A walreceiver whose walsender was ended connects again at once.
func TestASlotIsDroppedAlthoughItsClientReturns(t *testing.T) {
	tier.CI(t)
	_, n1 := foundOne(t)
	n1.exec("SELECT pg_create_physical_replication_slot('used')")
	cfg, err := pgx.ParseConfig(n1.pg.ConnString())
	must.OK(t, err)
	client, err := replication.Connect(t.Context(), cfg.Config.Copy())
	must.OK(t, err)
	defer client.Close()
	id, err := client.Identify(t.Context())
	must.OK(t, err)
	returned := false
	cfg.Tracer = beforeQuery(func(sql string) {
		if !returned && strings.Contains(sql, "pg_drop_replication_slot") {
			returned = true
			_, _, err := client.Start(t.Context(), "used", id.Flush, 0, "")
			must.OK(t, err)
		}
	})
	conn, err := pgx.ConnectConfig(t.Context(), cfg)
	must.OK(t, err)
	defer conn.Close(t.Context())
	must.OK(t, logical.DropSlot(t.Context(), conn, "used"))
	if !returned || n1.count("pg_replication_slots WHERE slot_name = 'used'") != 0 {
		t.Errorf("the slot is left, or its client has not returned: %v", returned)
	}
}

func TestAStoppedServerThatLeavesKeepsNoSlotOfAStandby(t *testing.T) {
	tier.CI(t)
	_, n1 := foundOne(t)
	n1.halt()
	pg, err := newServer(n1.cfg.withDefaults())
	must.OK(t, err)
	_, err = pg.Adopt(t.Context())
	must.OK(t, err)
	defer pg.Release()
	conn, err := pg.ConnectSafely(t.Context())
	must.OK(t, err)
	_, err = conn.Exec(t.Context(), "SELECT pg_create_physical_replication_slot(name, true) FROM unnest(ARRAY['helios_standby_n2', 'other']) name")
	must.OK(t, err)
	must.OK(t, conn.Close(t.Context()))
	must.OK(t, pg.Stop(t.Context(), pgctl.Immediate))
	must.OK(t, n1.cfg.withdrawSlots(t.Context(), pg))
	for name, want := range map[string]bool{"helios_standby_n2": false, "other": true} {
		if got := exists(n1.cfg.DataDir + "/pg_replslot/" + name); got != want {
			t.Errorf("the slot %s exists: %v, want %v", name, got, want)
		}
	}
}
