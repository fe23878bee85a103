package driver_test

import (
	"context"
	"database/sql"
	"encoding/binary"
	"net"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A deafConn drops cancel requests, as some proxies do.
type deafConn struct{ net.Conn }

func (c deafConn) Write(b []byte) (int, error) {
	const cancelRequestCode = 80877102 // "Message Formats" in PostgreSQL's manual
	if len(b) >= 16 && binary.BigEndian.Uint32(b[4:]) == cancelRequestCode {
		return len(b), c.Close()
	}
	return c.Conn.Write(b)
}

// Each caller reads one of two tables. A group would hold the second while it waits for the first.
func TestSharedReadsDoNotDeadlockAMigration(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true}), pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE a AS SELECT 1 AS n; CREATE TABLE b AS SELECT 1 AS n"))
	config, err := helios.ParseDSN(c.DSN("pool_max_conns=2"))
	pgtest.OK(t, err)
	connector, err := helios.NewConnector(config, helios.WithDialFunc(func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return deafConn{conn}, nil
	}))
	pgtest.OK(t, err)
	db := sql.OpenDB(connector)
	defer db.Close()

	var readers errgroup.Group
	var stopped atomic.Bool
	defer stopped.Store(true)
	for i := range 16 {
		readers.Go(func() (err error) {
			for n := 0; err == nil && !stopped.Load(); {
				err = db.QueryRowContext(helios.Primary(ctx), []string{"SELECT n FROM a", "SELECT n FROM b"}[i%2]).Scan(&n)
			}
			return err
		})
	}
	known := harness.ClusterOf(t, db)
	for range 3 {
		before := known.Stats().SharedReads
		harness.Await(t, "reads to share round trips", func() bool { return known.Stats().SharedReads > before+1000 })
		// The server looks for a deadlock once, a second after a wait has begun. For the readers that is over then.
		migration := c.Primary().Conn(t)
		harness.PgxExec(t, ctx, migration, "BEGIN; LOCK a")
		harness.PgxExec(t, ctx, migration, "SELECT pg_sleep(1.2)")
		harness.PgxExec(t, ctx, migration, "LOCK b; COMMIT")
	}
	stopped.Store(true)
	pgtest.OK(t, readers.Wait())
}
