package heliospgx

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/heliosdb/helios/internal/engine"
)

// PrimaryPool returns a real pgxpool.Pool for libraries that need one, such as river. All of its
// connections go to the current primary. After a failover, the pool replaces them, and the next
// statement waits for the new primary, up to failover_wait. What the pool writes is seen by later
// reads of p, unless they belong to another session.
//
// The pool has its own connections, in addition to those of p, and does not repeat statements. If
// change is not nil, PrimaryPool calls it to adjust the configuration of the pool. To change the
// settings of the connections, set BeforeConnect and not ConnConfig: the configuration of the
// primary replaces ConnConfig. Close the pool before p.
func (p *Pool) PrimaryPool(ctx context.Context, change func(*pgxpool.Config)) (*pgxpool.Pool, error) {
	config, err := pgxpool.ParseConfig("host=primary sslmode=disable") // each connection gets the settings of its node
	if err != nil {
		return nil, err
	}
	if change != nil {
		change(config)
	}
	hooks := primaryHooks{p.cluster, *config}
	config.BeforeConnect, config.AfterConnect, config.PrepareConn = hooks.beforeConnect, hooks.afterConnect, hooks.prepareConn
	return pgxpool.NewWithConfig(ctx, config)
}

// primaryHooks has the functions that keep a pgxpool.Pool on the primary. They also call the
// functions that the application has set.
type primaryHooks struct {
	cluster *engine.Cluster
	own     pgxpool.Config // configuration after the application's changes
}

// nodeKey is the key of the node's name in the custom data of a connection.
const nodeKey = "helios_node"

// beforeConnect replaces the configuration by that of the current primary.
func (h *primaryHooks) beforeConnect(ctx context.Context, config *pgx.ConnConfig) error {
	node, err := h.cluster.AwaitPrimary(ctx)
	if err != nil {
		return err
	}
	next, err := node.OutsideConfig(ctx)
	if err != nil {
		return err
	}
	if h.own.BeforeConnect != nil {
		if err := h.own.BeforeConnect(ctx, next); err != nil {
			return err
		}
	}
	h.cluster.Observe(node, next)
	prepare := next.AfterConnect
	next.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		conn.CustomData()[nodeKey] = node.Name()
		if prepare != nil {
			return prepare(ctx, conn)
		}
		return nil
	}
	*config = *next
	return nil
}

// afterConnect prepares a new connection.
func (h *primaryHooks) afterConnect(ctx context.Context, conn *pgx.Conn) error {
	if after := h.cluster.Config().AfterConnect; after != nil {
		if err := after(ctx, conn); err != nil {
			return err
		}
	}
	if h.own.AfterConnect != nil {
		return h.own.AfterConnect(ctx, conn)
	}
	return nil
}

// prepareConn reports whether conn still goes to the primary. If there is no primary, it waits for
// one.
func (h *primaryHooks) prepareConn(ctx context.Context, conn *pgx.Conn) (bool, error) {
	primary, err := h.cluster.AwaitPrimary(ctx)
	witness := engine.WitnessOf(conn)
	witness.Forget()
	witness.Include(ctx)
	switch {
	case err != nil:
		return true, err
	case primary != witness.Node():
		return false, nil
	case h.own.PrepareConn != nil:
		return h.own.PrepareConn(ctx, conn)
	case h.own.BeforeAcquire != nil: //nolint:staticcheck // pgxpool still supports it
		return h.own.BeforeAcquire(ctx, conn), nil //nolint:staticcheck // likewise
	default:
		return true, nil
	}
}
