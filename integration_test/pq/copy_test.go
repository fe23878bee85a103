package pq_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"strings"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// beginCopy begins a transaction with a COPY into the table counter, and adds the row 1.
func beginCopy(t *testing.T, ctx context.Context, db *sql.DB) (*sql.Tx, *sql.Stmt) {
	t.Helper()
	tx, err := db.BeginTx(ctx, nil)
	pgtest.OK(t, err)
	stmt, err := tx.Prepare("COPY counter FROM STDIN")
	pgtest.OK(t, err)
	_, err = stmt.Exec(1)
	pgtest.OK(t, err)
	return tx, stmt
}

// lib/pq has no defined behaviour for these cases: two of its goroutines read the same connection.
func TestPQAbandonedCopyStoresNothing(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{})
	db := open(t, c.DSN("pool_max_conns=1"))
	db.SetMaxOpenConns(1)
	for name, abandon := range map[string]func(*sql.Tx, *sql.Stmt, context.CancelFunc) (asExpected bool){
		"Rollback":      func(tx *sql.Tx, _ *sql.Stmt, _ context.CancelFunc) bool { return tx.Rollback() == nil },
		"Commit":        func(tx *sql.Tx, _ *sql.Stmt, _ context.CancelFunc) bool { return tx.Commit() != nil },
		"ended context": func(tx *sql.Tx, _ *sql.Stmt, cancel context.CancelFunc) bool { cancel(); return tx.Commit() != nil },
		"lost connection": func(tx *sql.Tx, stmt *sql.Stmt, _ context.CancelFunc) bool {
			pgtest.OK(t, c.Primary().Exec(ctx, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query LIKE 'COPY counter%'"))
			pgtest.OK(t, c.Primary().Await(ctx, "SELECT count(*) = 0 FROM pg_stat_activity WHERE query LIKE 'COPY counter%'"))
			_, err := stmt.Exec()
			return errors.Is(err, helios.ErrNotCommitted) && tx.Commit() != nil
		},
	} {
		txCtx, cancel := context.WithCancel(ctx)
		tx, stmt := beginCopy(t, txCtx, db)
		if !abandon(tx, stmt, cancel) {
			t.Errorf("%s: the calls have not returned the expected errors", name)
		}
		cancel()
		if n := harness.Value[int](t, helios.Primary(ctx), db, "SELECT count(*) FROM counter"); n != 1 {
			t.Errorf("%s: the table has %d rows, want 1", name, n)
		}
	}
}

func TestPQCopyThatWaitsForALockEndsWithItsContext(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{})
	db := open(t, c.DSN())
	harness.Exec(t, ctx, db, "CREATE UNIQUE INDEX ON counter (n)")
	harness.PgxExec(t, ctx, c.Primary().Conn(t), "BEGIN; INSERT INTO counter VALUES (1)")
	const waits = "EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'transactionid')"
	padded := strings.Repeat(" ", 100_000) + "2"
	for name, call := range map[string]func(context.Context, *sql.Stmt) error{
		"last Exec": func(_ context.Context, stmt *sql.Stmt) error { _, err := stmt.Exec(); return err },
		"Close":     func(_ context.Context, stmt *sql.Stmt) error { return stmt.Close() },
		"rows": func(_ context.Context, stmt *sql.Stmt) (err error) {
			for err == nil {
				_, err = stmt.Exec(padded)
			}
			return err
		},
		"context of the call": func(ctx context.Context, stmt *sql.Stmt) error { _, err := stmt.ExecContext(ctx); return err },
	} {
		t.Run(name, func(t *testing.T) {
			ending, cancel := context.WithCancel(ctx)
			defer cancel()
			txCtx := ending
			if name == "context of the call" {
				txCtx = ctx
			}
			tx, stmt := beginCopy(t, txCtx, db)
			result := make(chan error, 1)
			go func() { result <- call(ending, stmt) }()
			pgtest.OK(t, c.Primary().Await(ctx, "SELECT "+waits))
			cancel()
			err := <-result
			betweenCalls := name == "rows" && errors.Is(err, sql.ErrTxDone) // database/sql has rolled back
			if !errors.Is(err, context.Canceled) && !betweenCalls {
				t.Errorf("the call = %v, want the error of the context", err)
			}
			tx.Rollback()
			pgtest.OK(t, c.Primary().Await(ctx, "SELECT NOT "+waits))
			wantCounter(t, ctx, db, 0)
		})
	}
}

// A cancellingValue ends a context when database/sql converts it, which is inside the call that has it as an argument.
type cancellingValue struct {
	cancel context.CancelFunc
	text   string
}

func (v cancellingValue) Value() (driver.Value, error) {
	v.cancel()
	return v.text, nil
}

// The context ends in a call that sends its rows without waiting. That closes the connection, possibly after the rows were sent.
func TestPQCopyThatIsInterruptedWhileItSendsNamesTheContext(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{})
	db := open(t, c.DSN())
	for range 10 {
		tx, stmt := beginCopy(t, ctx, db)
		ending, cancel := context.WithCancel(ctx)
		_, first := stmt.ExecContext(ending, cancellingValue{cancel, strings.Repeat(" ", 64<<10) + "2"})
		_, last := stmt.Exec()
		if !errors.Is(first, context.Canceled) || !errors.Is(last, context.Canceled) {
			t.Errorf("the interrupted call = %v, and the next one = %v; want the error of the context from both", first, last)
		}
		tx.Rollback()
	}
	wantCounter(t, ctx, db, 0)
}
