package harness

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/patroni"
	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// Patroni finds the roles in a cluster of Patroni.
type Patroni struct {
	Cluster          *patroni.Cluster
	Primary, Standby *patroni.Node // as AwaitRoles last found them; Standby is the synchronous one
}

// AwaitHealthy returns the primary when both other nodes stream from it. It asks PostgreSQL, since
// Patroni's own report may be as old as patroni.LoopWait.
func (p *Patroni) AwaitHealthy(ctx context.Context) (primary *patroni.Node, err error) {
	err = Poll(ctx, 200*time.Millisecond, func() (err error) {
		if primary, err = p.OnlyPrimary(ctx); err != nil {
			return err
		}
		return OnPatroniNode(ctx, primary, func(conn *pgx.Conn) error {
			var standbys int
			err := conn.QueryRow(ctx, `SELECT count(*) FROM pg_stat_replication
				WHERE state = 'streaming' AND application_name ~ '^n\d$'`).Scan(&standbys)
			if err == nil && standbys != 2 {
				err = fmt.Errorf("%d standbys stream from %s", standbys, primary.Name)
			}
			return err
		})
	})
	return primary, err
}

// OnlyPrimary returns the node that answers and is not in recovery. It is an error if there is
// none, or more than one, as right after a thaw.
func (p *Patroni) OnlyPrimary(ctx context.Context) (*patroni.Node, error) {
	var primaries []*patroni.Node
	var errs error
	for _, n := range p.Cluster.Nodes {
		var primary bool
		errs = errors.Join(errs, OnPatroniNode(ctx, n, func(conn *pgx.Conn) error {
			return conn.QueryRow(ctx, "SELECT NOT pg_is_in_recovery()").Scan(&primary)
		}))
		if primary {
			primaries = append(primaries, n)
		}
	}
	if len(primaries) != 1 {
		return nil, errors.Join(fmt.Errorf("%d nodes are primaries", len(primaries)), errs)
	}
	return primaries[0], nil
}

// AwaitRoles waits until the cluster is healthy and has a synchronous standby, without which
// Patroni does not fail over. It sets the fields Primary and Standby.
func (p *Patroni) AwaitRoles(ctx context.Context) error {
	return Poll(ctx, 200*time.Millisecond, func() error {
		primary, err := p.AwaitHealthy(ctx)
		if err != nil {
			return err
		}
		p.Primary, p.Standby, err = p.Cluster.Roles(ctx, primary)
		if err == nil && p.Primary != primary {
			err = fmt.Errorf("the primary is %s, but Patroni reports %s", primary.Name, p.Primary.Name)
		}
		return err
	})
}

// OnPatroniNode calls a function with a session of a node, without the driver.
func OnPatroniNode(ctx context.Context, n *patroni.Node, use func(*pgx.Conn) error) error {
	conn, err := pgx.Connect(ctx, fmt.Sprintf("postgres://%s@%s/postgres?sslmode=disable&connect_timeout=5", pgctl.Superuser, n.Postgres))
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	return use(conn)
}
