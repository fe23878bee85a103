package driver_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"golang.org/x/sync/errgroup"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// There are more callers than connections, so their reads share round trips.
func TestSharedReadsDecodeElementsWithTheCodecOfTheApplication(t *testing.T) {
	tier.CI(t)
	const callers, reads = 16, 200
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true}), pgtest.Context(t)
	zone := time.FixedZone("application", 3600)
	register := helios.WithAfterConnect(func(_ context.Context, conn *pgx.Conn) error {
		conn.TypeMap().RegisterType(&pgtype.Type{Name: "timestamptz", OID: pgtype.TimestamptzOID, Codec: &pgtype.TimestamptzCodec{ScanLocation: zone}})
		return nil
	})
	pool, err := heliospgx.Open(c.DSN("pool_max_conns=2"), register)
	pgtest.OK(t, err)
	defer pool.Close()

	var running errgroup.Group
	for range callers {
		running.Go(func() error {
			for range reads {
				var times []time.Time
				if err := pool.QueryRow(ctx, "SELECT '{2026-01-01}'::timestamptz[]").Scan(&times); err != nil {
					return err
				}
				if got := times[0].Location(); got != zone {
					return fmt.Errorf("the time is in the zone %v, want %v", got, zone)
				}
			}
			return nil
		})
	}
	pgtest.OK(t, running.Wait())
}
