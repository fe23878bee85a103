package nodes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/aurora"
	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/topology/watch"
)

// An auroraLink asks a node for the instances of an Aurora cluster. It has a connection of its own, because
// statements may use all those of the pool. Only the goroutine of the roster uses it.
type auroraLink struct {
	set     *Set
	cluster aurora.Cluster
	node    *Node
	conn    *pgconn.PgConn // to node; nil if there is none
}

// auroraDirectory returns the directory for the first address of the DSN that is an endpoint of a cluster.
func auroraDirectory(s *Set) (d directory, ok bool) {
	for _, a := range s.cfg.Addresses {
		if cluster, ok := aurora.ClusterAt(a.Config.Host, a.Config.Port); ok {
			l := &auroraLink{set: s, cluster: cluster}
			return directory{name: "aurora", every: 1, list: l.list, close: l.close}, true
		}
	}
	return d, false
}

// list asks the primary, or a replica if there is none.
func (l *auroraLink) list(ctx context.Context) (front.Listing, error) {
	r := l.set.Routes()
	n := cmp.Or(r.Primary, r.ReadablePrimary)
	if n == nil && len(r.Replicas) > 0 {
		n = r.Replicas[0]
	}
	if n == nil || r.Guess {
		return front.Listing{}, errors.New("no node is up")
	}
	limit := n.DialLimit() + l.set.cfg.ProbeTimeout
	if l.conn != nil && l.node == n {
		limit = l.set.cfg.ProbeTimeout
	}
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("no answer within %v", limit))
	defer cancel()
	listing, err := l.ask(ctx, n)
	if err != nil || ctx.Err() != nil {
		l.close()
		return listing, fmt.Errorf("node %s: %w", n.name, cmp.Or(context.Cause(ctx), err))
	}
	return listing, nil
}

func (l *auroraLink) ask(ctx context.Context, n *Node) (front.Listing, error) {
	if l.conn == nil || l.node != n {
		l.close()
		config, err := n.ownConfig(ctx, watch.ApplicationName)
		if err != nil {
			return front.Listing{}, err
		}
		n.steer(config)
		l.conn, err = pgconn.ConnectConfig(ctx, &config.Config)
		if err != nil {
			return front.Listing{}, err
		}
		l.node = n
	}
	socket := l.conn.Conn()
	defer context.AfterFunc(ctx, func() { socket.Close() })() //nolint:errcheck // with a context, pgconn would send a cancel request
	return l.cluster.List(context.WithoutCancel(ctx), l.conn)
}

func (l *auroraLink) close() {
	if l.conn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Millisecond)
	defer cancel()
	l.conn.Close(ctx) //nolint:errcheck // it was only queried
	l.conn = nil
}
