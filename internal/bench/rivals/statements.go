package rivals

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Schema is the schema with the table that the statements use.
const Schema = "helios_bench"

// The IDs in the table are the numbers from 1 on.
const (
	readSQL   = `SELECT id, name FROM helios_bench.users WHERE id = $1`
	listSQL   = `SELECT id, name FROM helios_bench.users ORDER BY id LIMIT 100`
	listRows  = 100
	sleepSQL  = `SELECT id, name FROM helios_bench.users, pg_sleep($2) WHERE id = $1`
	lockedSQL = `SELECT $1::int, name FROM helios_bench.locked`
	writeSQL  = `UPDATE helios_bench.users SET name = $1 WHERE id = $2`

	// CreateSQL creates the table. FillSQL inserts as many rows as its argument says. TouchSQL
	// writes a row without changing it.
	CreateSQL = `CREATE TABLE helios_bench.users (id int PRIMARY KEY, name text NOT NULL) WITH (fillfactor = 50)`
	FillSQL   = `INSERT INTO helios_bench.users SELECT i, 'Ada Lovelace' FROM generate_series(1, $1::int) i`
	TouchSQL  = `UPDATE helios_bench.users SET name = name WHERE id = $1`

	// CreateLockedSQL creates a second table with one row. LockSQL makes its readers wait.
	CreateLockedSQL = `CREATE TABLE helios_bench.locked AS SELECT 'Ada Lovelace'::text AS name`
	LockSQL         = `LOCK helios_bench.locked`
)

// An Operation executes one operation. The number i determines the row, in the same way for all
// drivers.
type Operation func(ctx context.Context, i int) error

// Operations are the operations of a driver. Each returns an error if the result is wrong.
type Operations struct {
	Read        Operation // one row by its id
	List        Operation // a hundred rows
	Write       Operation // updates one row by its id
	Transaction Operation // an update between BEGIN and COMMIT
	ReadLocked  Operation // the row of the second table

	Sleep func(time.Duration) Operation // like Read, but the server sleeps first

	Row func(ctx context.Context, sql string, args ...any) pgx.Row // any query that returns one row
}

// withSlow adds the reads that may be slow. The function row executes a query.
func (o Operations) withSlow(row func(context.Context, string, ...any) pgx.Row, rows ids) Operations {
	check := func(asked int, r pgx.Row) error {
		var id int
		var name string
		if err := r.Scan(&id, &name); err != nil {
			return err
		}
		return checkRow(asked, id, name)
	}
	o.Row = row
	o.ReadLocked = func(ctx context.Context, i int) error { return check(rows.of(i), row(ctx, lockedSQL, rows.of(i))) }
	o.Sleep = func(d time.Duration) Operation {
		return func(ctx context.Context, i int) error {
			return check(rows.of(i), row(ctx, sleepSQL, rows.of(i), d.Seconds()))
		}
	}
	return o
}

// ids is the number of rows. Its method of() spreads the operations over the rows, so that
// concurrent clients rarely use the same row.
type ids int

func (n ids) of(i int) int { return 1 + i*7919%int(n) }

// name is the value that updates write.
const name = "Grace Hopper"

// checkRow returns an error if the row is not the requested one.
func checkRow(asked, id int, name string) error {
	if id != asked || name == "" {
		return fmt.Errorf("asked for the row of %d, got that of %d with the name %q", asked, id, name)
	}
	return nil
}

// checkCount returns an error if the number of rows is wrong.
func checkCount(got, want int64) error {
	if got != want {
		return fmt.Errorf("%d rows, want %d", got, want)
	}
	return nil
}

// onDB executes the operations with a database/sql driver.
type onDB struct {
	db *sql.DB
	ids
}

func (o onDB) operations() Operations {
	return Operations{Read: o.read, List: o.list, Write: o.write, Transaction: o.transaction}.withSlow(o.row, o.ids)
}

func (o onDB) row(ctx context.Context, sql string, args ...any) pgx.Row {
	return o.db.QueryRowContext(ctx, sql, args...)
}

func (o onDB) read(ctx context.Context, i int) error {
	var id int
	var name string
	if err := o.db.QueryRowContext(ctx, readSQL, o.of(i)).Scan(&id, &name); err != nil {
		return err
	}
	return checkRow(o.of(i), id, name)
}

// list repeats the code of onPool.list. A shared function would need an interface for the rows,
// which would cause further allocations.
func (o onDB) list(ctx context.Context, _ int) error {
	rows, err := o.db.QueryContext(ctx, listSQL)
	if err != nil {
		return err
	}
	defer rows.Close() //nolint:errcheck // Err returns the same error
	n := int64(0)
	for ; rows.Next(); n++ {
		var id int
		var name string
		if err := rows.Scan(&id, &name); err != nil {
			return err
		}
	}
	return errors.Join(rows.Err(), checkCount(n, listRows))
}

func (o onDB) write(ctx context.Context, i int) error { return o.update(ctx, o.db, i) }

func (o onDB) transaction(ctx context.Context, i int) error {
	tx, err := o.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if err := o.update(ctx, tx, i); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	return tx.Commit()
}

// execer is a *sql.DB or a *sql.Tx.
type execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

func (o onDB) update(ctx context.Context, on execer, i int) error {
	result, err := on.ExecContext(ctx, writeSQL, name, o.of(i))
	if err != nil {
		return err
	}
	n, err := result.RowsAffected()
	return errors.Join(err, checkCount(n, 1))
}

// onPool executes the operations with a pgxpool.Pool or a heliospgx.Pool.
type onPool struct {
	pool interface {
		Exec(ctx context.Context, sql string, arguments ...any) (pgconn.CommandTag, error)
		Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
		QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
		Begin(ctx context.Context) (pgx.Tx, error)
	}
	ids
}

func (o onPool) operations() Operations {
	return Operations{Read: o.read, List: o.list, Write: o.write, Transaction: o.transaction}.withSlow(o.row, o.ids)
}

func (o onPool) row(ctx context.Context, sql string, args ...any) pgx.Row {
	return o.pool.QueryRow(ctx, sql, args...)
}

func (o onPool) read(ctx context.Context, i int) error {
	var id int
	var name string
	if err := o.pool.QueryRow(ctx, readSQL, o.of(i)).Scan(&id, &name); err != nil {
		return err
	}
	return checkRow(o.of(i), id, name)
}

func (o onPool) list(ctx context.Context, _ int) error {
	rows, err := o.pool.Query(ctx, listSQL)
	if err != nil {
		return err
	}
	defer rows.Close()
	n := int64(0)
	for ; rows.Next(); n++ {
		var id int
		var name string
		if err := rows.Scan(&id, &name); err != nil {
			return err
		}
	}
	return errors.Join(rows.Err(), checkCount(n, listRows))
}

func (o onPool) write(ctx context.Context, i int) error { return o.update(ctx, o.pool, i) }

func (o onPool) transaction(ctx context.Context, i int) error {
	return pgx.BeginFunc(ctx, o.pool, func(tx pgx.Tx) error { return o.update(ctx, tx, i) })
}

// pgxExecer is a pool or a transaction.
type pgxExecer interface {
	Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error)
}

func (o onPool) update(ctx context.Context, on pgxExecer, i int) error {
	tag, err := on.Exec(ctx, writeSQL, name, o.of(i))
	if err != nil {
		return err
	}
	return checkCount(tag.RowsAffected(), 1)
}
