package engine

import (
	"context"
	"io"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/heliosdb/helios/internal/driver/nodes"
)

// Observe changes config, which is for one connection to n that pgx makes and owns. The connection gets an
// observer, see ObserverOf.
func (c *Cluster) Observe(n *nodes.Node, config *pgx.ConnConfig) {
	w := &CommitObserver{cluster: c, node: n}
	var connected atomic.Bool // the application may make further connections with a copy of config
	var reader *observedReader
	build, after := config.BuildFrontend, config.AfterConnect
	config.BuildFrontend = func(r io.Reader, to io.Writer) *pgproto3.Frontend {
		if connected.Load() {
			return build(r, to)
		}
		reader = &observedReader{from: r} // pgx calls this for each attempt; the last attempt is the successful one
		return build(reader, to)
	}
	config.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		if after != nil {
			if err := after(ctx, conn); err != nil {
				return err
			}
		}
		if !connected.Swap(true) {
			reader.observer, conn.CustomData()[observerKey] = w, w
			conn.CustomData()[namesKey] = map[string]string{}
		}
		return nil
	}
	config.Tracer = traced(config.Tracer)
}
