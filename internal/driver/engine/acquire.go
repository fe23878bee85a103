package engine

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/pool"
)

// acquirePrepared is like acquire, but takes connections until the function of WithPrepareConn accepts one. The results of this
// function and the number of attempts are those of Pool.Acquire in pgxpool.
func (r *run) acquirePrepared(ctx context.Context, t *tries) (*pool.Conn, error) {
	config, n := r.dc.cluster.config, r.place.node
	for range config.crowd() + 1 {
		conn, err := r.acquire(ctx, t)
		if err != nil || config.PrepareConn == nil {
			return conn, err
		}
		usable, err := r.prepareConn(ctx, conn)
		if usable && err == nil {
			return conn, nil
		}
		refused, _ := errors.AsType[*pgconn.PgError](err)
		switch {
		case err == nil:
		case conn.Broken() && (refused == nil || fault.EndsAnySession(refused)):
			return nil, fmt.Errorf("WithPrepareConn: %w", err) // the statement is repeated as after a failed attempt to connect
		case refused != nil && r.place.replica && !config.ReplicasOnly && fault.RefusedByStandby(refused):
			t.toPrimary = true
			return nil, fmt.Errorf("WithPrepareConn: node %s: %s", n.Name(), refused.Message)
		default:
			return nil, &hookError{err}
		}
	}
	return nil, &hookError{errors.New("helios: the function of WithPrepareConn has refused every connection")}
}

// prepareConn calls the function of WithPrepareConn. Unless this accepts conn, prepareConn gives conn back.
func (r *run) prepareConn(ctx context.Context, conn *pool.Conn) (usable bool, err error) {
	dc, n := r.dc, r.place.node
	defer func() { // also after a panic
		if usable && err == nil {
			return
		}
		if n.End(0); usable {
			n.GiveBack(conn, nil)
		} else {
			n.Discard(conn)
		}
	}()
	if dc.tx != nil {
		ctx = valuesFirst{ctx, context.WithoutCancel(dc.tx.ctx)}
	}
	if dc.taken != nil {
		ctx = valuesFirst{ctx, context.WithoutCancel(dc.taken)}
	}
	err = conn.Use(ctx, func(ctx context.Context, pg *pgx.Conn) (err error) {
		usable, err = dc.cluster.config.PrepareConn(ctx, pg)
		return err
	})
	if err == nil && conn.TxStatus() != 'I' {
		err = errors.New("helios: the function of WithPrepareConn has left a transaction open")
	}
	return usable, err
}

// A hookError is an error of the application's function. The statement returns the error unwrapped, and is not
// repeated.
type hookError struct{ error }

// valuesFirst is a context that prefers the values of another one.
type valuesFirst struct {
	context.Context                 //nolint:containedctx // it is a context
	values          context.Context //nolint:containedctx // likewise
}

// Value implements context.Context.
func (c valuesFirst) Value(key any) any {
	if v := c.values.Value(key); v != nil {
		return v
	}
	return c.Context.Value(key)
}

// roleEnded reports whether the statement has failed because the role of its connection has ended, and may be
// sent again on a new connection.
func (r *run) roleEnded(ctx context.Context, refused *pgconn.PgError, t *tries) bool {
	return r.place.node.Denied(refused) && t.repeated < maxRefusals && !r.dc.cluster.config.RetryOff &&
		!mayCommitEarly(r.q.stmt, r.conn.Result()) && r.place.node.RoleEnded(ctx, r.conn)
}
