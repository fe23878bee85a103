package heliospgx

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/driver/engine"
)

// InTx runs f in a transaction of p and commits it. If f returns an error or panics, InTx rolls the
// transaction back. It runs f again under the conditions of [helios.InTx], so everything that f does
// outside the transaction must be safe to repeat. f gets ctx as its context.
func InTx(ctx context.Context, p *Pool, txOptions pgx.TxOptions, f func(ctx context.Context, tx pgx.Tx) error) error {
	return engine.RepeatTx(ctx, txOptions.AccessMode == pgx.ReadOnly, func() error {
		return pgx.BeginTxFunc(ctx, p, txOptions, func(tx pgx.Tx) error {
			err := f(ctx, tx)
			if t, ok := tx.(*transaction); ok && t.open() == nil {
				return t.conn.dc.AfterPgx(err)
			}
			return err
		})
	})
}
