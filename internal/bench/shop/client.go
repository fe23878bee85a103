package shop

import (
	"context"
	"database/sql"
	"errors"
)

// Statements executes SQL with the placeholders $1, $2 and so on. A *sql.Tx implements it.
type Statements interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// Client is the shop's way to the cluster. It must be safe for concurrent use.
type Client interface {
	Statements
	// InTx calls f in a transaction that writes, and commits it if f returns nil.
	InTx(ctx context.Context, f func(Statements) error) error
}

// DB is the [Client] of a *sql.DB.
type DB struct{ *sql.DB }

// InTx implements [Client].
func (db DB) InTx(ctx context.Context, f func(Statements) error) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if err := f(tx); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	return tx.Commit()
}

// query scans each row into dest and then calls row. It returns the number of rows.
func query(ctx context.Context, s Statements, text string, args, dest []any, row func()) (n int, err error) {
	rows, err := s.QueryContext(ctx, text, args...)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, rows.Close()) }()
	for ; rows.Next(); n++ {
		if err := rows.Scan(dest...); err != nil {
			return n, err
		}
		row()
	}
	return n, rows.Err()
}

// returning executes a write that returns one number.
func returning(ctx context.Context, s Statements, text string, args ...any) (value int64, err error) {
	n, err := query(ctx, s, text, args, []any{&value}, func() {})
	if err == nil && n == 0 {
		err = sql.ErrNoRows
	}
	return value, err
}
