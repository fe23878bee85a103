package driver_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// A pgxClient has the variables of a random program, for heliospgx or for pgxpool. It has at most
// one acquired connection and one transaction. If it has both, the transaction is on the connection.
type pgxClient struct {
	pool    pgxLike
	primary *pgxpool.Pool // from PrimaryPool
	acquire func(context.Context) (pgxAcquired, error)
	replay  func() // lets the replica catch up

	c        pgxAcquired
	resets   bool      // whether Release ends the state of c on the server
	kept     *pgx.Conn // result of an earlier call of c.Conn
	keptEnds bool      // whether kept can be on a replica, where it ends with the transaction
	txs      []pgx.Tx  // the transaction and its savepoints
	readOnly bool      // whether the transaction can be on a replica
	parted   bool      // true after a documented difference; the program then ends
}

// A pgxCaller is a pool, a connection or a transaction.
type pgxCaller interface {
	Exec(ctx context.Context, sql string, arguments ...any) (pgconn.CommandTag, error)
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
	SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults
	CopyFrom(ctx context.Context, tableName pgx.Identifier, columnNames []string, rowSrc pgx.CopyFromSource) (int64, error)
}

// A pgxAcquired is a *heliospgx.Conn or a *pgxpool.Conn.
type pgxAcquired interface {
	pgxLike
	Conn() *pgx.Conn
	Release()
}

func newHeliosClient(t *testing.T, pool *heliospgx.Pool, replay func()) *pgxClient {
	t.Helper()
	primary, err := pool.PrimaryPool(t.Context(), nil)
	pgtest.OK(t, err)
	acquire := func(ctx context.Context) (pgxAcquired, error) { return pool.Acquire(ctx) }
	return &pgxClient{pool: pool, primary: primary, acquire: acquire, replay: replay}
}

func newPgxpoolClient(t *testing.T, dsn string) *pgxClient {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), dsn)
	pgtest.OK(t, err)
	acquire := func(ctx context.Context) (pgxAcquired, error) {
		c, err := pool.Acquire(ctx)
		return discardedConn{c}, err
	}
	return &pgxClient{pool: pool, primary: pool, acquire: acquire, replay: func() {}}
}

// A discardedConn is a connection of pgxpool whose state ends with Release, as in heliospgx.
type discardedConn struct{ pgxAcquired }

func (c discardedConn) Release() {
	c.Conn().Close(context.Background())
	c.pgxAcquired.Release()
}

// take executes a step, and returns what the program sees.
func (p *pgxClient) take(ctx context.Context, s pgxStep) (result string) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	defer func() {
		if r := recover(); r != nil {
			result = fmt.Sprint("panic: ", r)
		}
	}()
	return s.take(ctx, p)
}

// outcome describes a value, or the error instead of it.
func (p *pgxClient) outcome(value any, err error) string {
	if err == nil {
		return fmt.Sprint(value)
	}
	p.parted = p.parted || (p.readOnly && (refusedOnReplica(err.Error()) || refusedOnReplica(failure(err))))
	return failure(err)
}

// read reads at most limit rows, closes them, and describes the result. The error of Query is not
// compared, because rows has it too, and in pgx it depends on the statement cache.
func (p *pgxClient) read(rows pgx.Rows, limit int) string {
	defer rows.Close()
	var seen []any
	for ; limit > 0 && rows.Next(); limit-- {
		values, err := rows.Values()
		for i, f := range rows.FieldDescriptions() {
			if err == nil {
				seen = append(seen, fmt.Sprintf("%s=%T(%[2]v)", f.Name, values[i]))
			}
		}
	}
	rows.Close()
	return fmt.Sprint(seen, " ", p.outcome(rows.CommandTag(), rows.Err()))
}

// tx returns the innermost savepoint, or the transaction.
func (p *pgxClient) tx() pgx.Tx { return p.txs[len(p.txs)-1] }

// release rolls back the transaction and releases the connection, if the program has them.
func (p *pgxClient) release(ctx context.Context) {
	if len(p.txs) > 0 {
		p.txs[0].Rollback(ctx)
	}
	if p.c != nil {
		p.c.Release()
	}
	p.c, p.kept, p.txs, p.resets, p.readOnly = nil, nil, nil, false, false
}

func (p *pgxClient) close() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	p.release(ctx)
	p.primary.Close()
}

// A pgxTarget is the Go expression on which a step calls its method.
type pgxTarget string

const (
	onPool        pgxTarget = "pool"
	onPrimaryPool pgxTarget = "primaryPool"
	onConn        pgxTarget = "c"
	onLent        pgxTarget = "c.Conn()"
	onKept        pgxTarget = "keptConn" // calls c.Conn only the first time
	onTx          pgxTarget = "tx"
	onTxLent      pgxTarget = "tx.Conn()"
)

// pooled reports whether each call on the target takes a connection of its own.
func (on pgxTarget) pooled() bool { return on == onPool || on == onPrimaryPool }

// exists reports whether the program has the target now.
func (on pgxTarget) exists(p *pgxClient) bool {
	if on == onTx || on == onTxLent {
		return len(p.txs) > 0
	}
	return on.pooled() || p.c != nil
}

// free reports whether the target exists, and no other connection of the program can hold a lock.
func (on pgxTarget) free(p *pgxClient) bool {
	return on.exists(p) && (!on.pooled() || len(p.txs) == 0)
}

// of evaluates the expression.
func (on pgxTarget) of(p *pgxClient) pgxCaller {
	switch on {
	case onPool:
		return p.pool
	case onPrimaryPool:
		return p.primary
	case onConn:
		return p.c
	case onLent:
		return p.c.Conn()
	case onTx:
		return p.tx()
	case onTxLent:
		return p.tx().Conn()
	}
	if p.kept == nil {
		p.kept, p.keptEnds = p.c.Conn(), p.readOnly
	}
	return p.kept
}
