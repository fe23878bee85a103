package pgtest

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/heliosdb/helios/wal"
)

// pollInterval is the pause between two checks of a node's state.
const pollInterval = 2 * time.Millisecond

// WaitCaughtUp waits until the replicas stream from the primary, and have replayed all WAL that the
// primary had written before the call. Without arguments, it waits for all replicas. If a replica
// is down or frozen, WaitCaughtUp waits until ctx ends.
func (c *Cluster) WaitCaughtUp(ctx context.Context, replicas ...*Node) error {
	if len(replicas) == 0 {
		replicas = c.Replicas()
	}
	if len(replicas) == 0 {
		return nil
	}
	written, err := c.Primary().LSN(ctx)
	if err != nil {
		return err
	}
	if err := c.WaitStreaming(ctx, replicas...); err != nil {
		return err
	}
	waiting, ctx := errgroup.WithContext(ctx)
	for _, n := range replicas {
		waiting.Go(func() error { return n.WaitReplayed(ctx, written) })
	}
	return waiting.Wait()
}

// WaitStreaming waits until the replicas are in the state "streaming" on the primary. Without
// arguments, it waits for all replicas.
func (c *Cluster) WaitStreaming(ctx context.Context, replicas ...*Node) error {
	if len(replicas) == 0 {
		replicas = c.Replicas()
	}
	names := make([]string, len(replicas))
	for i, n := range replicas {
		names[i] = n.Name
	}
	return c.Primary().Await(ctx, `SELECT count(DISTINCT application_name) = cardinality($1::text[])
		FROM pg_stat_replication WHERE state = 'streaming' AND application_name = ANY ($1)`, names)
}

// WaitReplayed returns when the replica has replayed all WAL up to lsn.
func (n *Node) WaitReplayed(ctx context.Context, lsn wal.LSN) error {
	return n.Await(ctx, "SELECT coalesce(pg_last_wal_replay_lsn() >= $1::text::pg_lsn, false)", lsn.String())
}

// Await repeats a query with a boolean result until it returns true. It connects without a proxy,
// and the node must be up.
func (n *Node) Await(ctx context.Context, question string, args ...any) error {
	conn, err := n.Connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // the query's error is more useful
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		yes, err := answer(ctx, conn, question, args)
		switch {
		case err != nil && ctx.Err() == nil:
			return n.failed(err)
		case yes:
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return n.failed(fmt.Errorf("%w while waiting for this query to return true: %s", context.Cause(ctx), question))
		}
	}
}

func answer(ctx context.Context, conn *pgx.Conn, question string, args []any) (yes bool, err error) {
	err = conn.QueryRow(ctx, question, args...).Scan(&yes)
	return yes, err
}

// LSN returns the end of the node's WAL: the flushed position on a primary, and the received or
// replayed position on a replica, whichever is higher.
func (n *Node) LSN(ctx context.Context) (lsn wal.LSN, err error) {
	text, err := Value[string](ctx, n, `SELECT (CASE WHEN pg_is_in_recovery()
		THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
		ELSE pg_current_wal_flush_lsn() END)::text`)
	if err != nil {
		return 0, err
	}
	lsn, err = wal.ParseLSN(text)
	return lsn, n.failed(err)
}

// ReplayLSN returns the position up to which a replica has replayed WAL. On a promoted node this is
// the position at which its timeline began.
func (n *Node) ReplayLSN(ctx context.Context) (lsn wal.LSN, err error) {
	text, err := Value[string](ctx, n, "SELECT coalesce(pg_last_wal_replay_lsn(), '0/0')::text")
	if err != nil {
		return 0, err
	}
	lsn, err = wal.ParseLSN(text)
	return lsn, n.failed(err)
}

// BestReplica returns the replica with the most WAL. It skips replicas that do not answer.
func (c *Cluster) BestReplica(ctx context.Context) (*Node, error) {
	var best *Node
	var furthest wal.LSN
	for _, n := range c.Replicas() {
		if !n.inRecovery(ctx) {
			continue
		}
		lsn, err := n.LSN(ctx)
		if err != nil {
			return nil, err
		}
		if best == nil || lsn > furthest {
			best, furthest = n, lsn
		}
	}
	if best == nil {
		return nil, errors.New("pgtest: no replica answered")
	}
	return best, nil
}
