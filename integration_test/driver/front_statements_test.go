package driver_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// checkStatements lets clients of two programs write and read their own tables in every way. Their
// statements have the same parameters and columns, so the server executes one for another without
// an error. The second program has so few connections that its reads share round trips.
func checkStatements(t *testing.T, f front) {
	t.Helper()
	rounds := tier.Size(1, 10)
	programs := []*sql.DB{f.open(t), f.open(t, "pool_max_conns=2")}
	ways := tableWays()
	names := slices.Sorted(maps.Keys(ways))
	var clients sync.WaitGroup
	for id := range frontClients {
		db := programs[id%2]
		pool, err := heliospgx.FromDB(db)
		pgtest.OK(t, err)
		c := &tableClient{id: id, db: db, pool: pool}
		clients.Go(func() {
			ctx := clientContext(t, id%4 < 2)
			for i := range rounds * len(names) {
				name := names[(id+i)%len(names)]
				c.rows++
				ctx, cancel := context.WithTimeout(ctx, harness.AwaitLimit)
				err := ways[name](c, ctx)
				cancel()
				if err != nil {
					t.Errorf("client %d, %s: %v", id, name, err)
					return
				}
			}
		})
	}
	clients.Wait()
	checkBackendsAreClean(t, f)
}

// A tableClient is the only client that uses its table.
type tableClient struct {
	id   int
	db   *sql.DB
	pool *heliospgx.Pool
	rows int // in the table after the current write
}

// tableWays returns the ways in which a client adds one row to its table and checks the table.
func tableWays() map[string]func(*tableClient, context.Context) error {
	ways := map[string]func(*tableClient, context.Context) error{
		"prepared":        (*tableClient).prepared,
		"batch":           (*tableClient).batch,
		"SET LOCAL":       (*tableClient).setLocal,
		"repeatable read": (*tableClient).repeatableRead,
		"CopyFrom":        (*tableClient).copyFrom,
	}
	for _, mode := range []pgx.QueryExecMode{
		pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec,
		pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
	} {
		ways[mode.String()] = func(c *tableClient, ctx context.Context) error { return c.inMode(ctx, mode, "") }
	}
	long := " -- " + strings.Repeat("long ", 2000) // over 8 KiB
	ways["long text"] = func(c *tableClient, ctx context.Context) error {
		return c.inMode(ctx, pgx.QueryExecModeCacheStatement, long)
	}
	ways["new long text"] = func(c *tableClient, ctx context.Context) error {
		return c.inMode(ctx, pgx.QueryExecModeCacheStatement, fmt.Sprint(long, c.rows))
	}
	return ways
}

func (c *tableClient) insertSQL() string {
	return fmt.Sprintf("INSERT INTO own%d VALUES ($1, $2)", c.id)
}

// selectSQL describes the table and the session. Its argument is the client's id.
func (c *tableClient) selectSQL() string {
	return fmt.Sprintf(`SELECT 'own%[1]d', count(*), count(*) FILTER (WHERE client <> $1), current_user::text,
		coalesce(current_setting('front.client', true), '') FROM own%[1]d`, c.id)
}

// A tableReport is the result of selectSQL.
type tableReport struct {
	table         string
	rows, foreign int
	user, setting string
}

// expect checks the result of selectSQL in a session with this user and value of front.client.
func (c *tableClient) expect(row pgx.Row, user, setting string) error {
	var got tableReport
	if err := row.Scan(&got.table, &got.rows, &got.foreign, &got.user, &got.setting); err != nil {
		return err
	}
	if want := (tableReport{fmt.Sprint("own", c.id), c.rows, 0, user, setting}); got != want {
		return fmt.Errorf("read %+v, want %+v", got, want)
	}
	return nil
}

func (c *tableClient) check(ctx context.Context, on harness.Executor) error {
	return c.expect(on.QueryRowContext(ctx, c.selectSQL(), c.id), fronts.User, "")
}

func (c *tableClient) inMode(ctx context.Context, mode pgx.QueryExecMode, comment string) error {
	if _, err := c.db.ExecContext(ctx, c.insertSQL()+comment, mode, c.id, c.rows); err != nil {
		return err
	}
	return c.expect(c.db.QueryRowContext(ctx, c.selectSQL()+comment, mode, c.id), fronts.User, "")
}

func (c *tableClient) prepared(ctx context.Context) error {
	insert, err := c.db.PrepareContext(ctx, c.insertSQL())
	if err != nil {
		return err
	}
	defer insert.Close()
	if _, err := insert.ExecContext(ctx, c.id, c.rows); err != nil {
		return err
	}
	return c.check(ctx, c.db)
}

// batch sends a batch that writes, and then one that only reads.
func (c *tableClient) batch(ctx context.Context) error {
	var writing, reading pgx.Batch
	writing.Queue(c.insertSQL(), c.id, c.rows)
	for _, b := range []*pgx.Batch{&writing, &reading, &reading} {
		b.Queue(c.selectSQL(), c.id).QueryRow(func(row pgx.Row) error { return c.expect(row, fronts.User, "") })
	}
	return errors.Join(c.pool.SendBatch(ctx, &writing).Close(), c.pool.SendBatch(ctx, &reading).Close())
}

func (c *tableClient) setLocal(ctx context.Context) error {
	setting := fmt.Sprint("c", c.id)
	err := helios.InTx(ctx, c.db, nil, func(ctx context.Context, tx *sql.Tx) error {
		for _, query := range []string{"SET LOCAL ROLE other", "SET LOCAL front.client = " + setting, fmt.Sprintf("SELECT pg_advisory_xact_lock(%d)", 100+c.id)} {
			if _, err := tx.ExecContext(ctx, query); err != nil {
				return err
			}
		}
		if _, err := tx.ExecContext(ctx, c.insertSQL(), c.id, c.rows); err != nil {
			return err
		}
		return c.expect(tx.QueryRowContext(ctx, c.selectSQL(), c.id), "other", setting)
	})
	if err != nil {
		return err
	}
	return c.check(ctx, c.db)
}

func (c *tableClient) repeatableRead(ctx context.Context) error {
	if _, err := c.db.ExecContext(ctx, c.insertSQL(), c.id, c.rows); err != nil {
		return err
	}
	return helios.InTx(ctx, c.db, oneSnapshot, func(ctx context.Context, tx *sql.Tx) error {
		return errors.Join(c.check(ctx, tx), c.check(ctx, tx))
	})
}

func (c *tableClient) copyFrom(ctx context.Context) error {
	table := pgx.Identifier{fmt.Sprint("own", c.id)}
	if _, err := c.pool.CopyFrom(ctx, table, []string{"client", "n"}, pgx.CopyFromRows([][]any{{c.id, c.rows}})); err != nil {
		return err
	}
	return c.check(ctx, c.db)
}
