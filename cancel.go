package helios

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/safecancel"
	"github.com/heliosdb/helios/pool"
)

// newCancelChecker returns the checker for the cancel requests to n. It makes connections of its own,
// because waiting commits may have all connections of the pool.
func (c *Cluster) newCancelChecker(n *node) *safecancel.Checker {
	return &safecancel.Checker{Connect: func(ctx context.Context) (*pgconn.PgConn, error) {
		config, err := c.extras.nextConfig(ctx, n.config)
		if err != nil {
			return nil, err
		}
		return pgconn.ConnectConfig(ctx, &config.Config)
	}}
}

// restore prepares conn for another session. The time limit begins anew while a commit waits for a
// standby. If the pool replaced such connections, their processes would use up max_connections.
func (c *Cluster) restore(ctx context.Context, conn *pool.Conn, limit time.Duration) error {
	for {
		limited, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("session not reset within %v", limit))
		err := conn.Restore(limited, c.extras.afterConnect)
		cancel()
		if ctx.Err() != nil || !errors.Is(err, safecancel.ErrCommitting) {
			return err
		}
	}
}

// commitsNothing reports whether the statement certainly commits no write, so that it can be cancelled
// at any moment.
func (r *run) commitsNothing() bool {
	return !r.q.stmt.TxControl && (!r.q.writes() || r.dc.tx != nil || r.conn.TxStatus() != 'I')
}
