package driver_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// COPY runs on pgx's own connection, and later reads of the session see the copied rows.
func TestWhatCopyWroteIsReadBySessions(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	db := open(t, c)
	ctx := pgtest.Context(t)
	harness.Exec(t, ctx, db, "CREATE TABLE t (id int, name text)")
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	for _, n := range c.Replicas() {
		pgtest.OK(t, c.Lag(ctx, n, pairDelay))
	}

	const batch = 1000
	s := conn(t, db)
	for round := 1; round <= 5; round++ {
		rows := make([][]any, batch)
		for i := range rows {
			rows[i] = []any{i, fmt.Sprint("name ", i)}
		}
		pgtest.OK(t, s.Raw(func(dc any) error {
			pg := dc.(interface{ Conn() *pgx.Conn }).Conn()
			n, err := pg.CopyFrom(ctx, pgx.Identifier{"t"}, []string{"id", "name"}, pgx.CopyFromRows(rows))
			if n != batch {
				t.Errorf("CopyFrom copied %d rows, want %d", n, batch)
			}
			return err
		}))
		if n := harness.Value[int](t, ctx, s, "SELECT count(*) FROM t"); n != round*batch {
			t.Errorf("the session that copied reads %d rows, want %d", n, round*batch)
		}
	}
	pgtest.OK(t, s.Close())
	if n := harness.Value[int](t, ctx, db, "SELECT count(*) FROM t"); n != 5*batch {
		t.Errorf("the handle reads %d rows after the session ended, want %d", n, 5*batch)
	}
	if n := harness.Value[int](t, ctx, db, "SELECT count(*) FROM t WHERE name LIKE 'name %'"); n != 5*batch {
		t.Errorf("the handle reads %d rows with a name, want %d", n, 5*batch)
	}
}

// The connection that Conn lends goes to the primary. Its settings are reset before another session
// uses it.
func TestALentConnectionGoesToThePrimaryAndIsReset(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	db := open(t, c, "pool_max_conns=1")
	ctx := pgtest.Context(t)
	s := conn(t, db)
	pgtest.OK(t, s.Raw(func(dc any) error {
		pg := dc.(interface{ Conn() *pgx.Conn }).Conn()
		var replica bool
		if err := pg.QueryRow(ctx, "SELECT pg_is_in_recovery()").Scan(&replica); err != nil {
			return err
		}
		if replica {
			t.Error("the connection is to a replica")
		}
		_, err := pg.Exec(ctx, "SET work_mem = '9MB'")
		return err
	}))
	pgtest.OK(t, s.Close())
	if got := harness.Value[string](t, helios.Primary(ctx), db, "SHOW work_mem"); got == "9MB" {
		t.Error("the next session has the work_mem of the one before")
	}
}

// COPY as a statement text is refused with an error that names pgx's CopyFrom, and copies nothing.
func TestCopyAsTextIsRefusedWithAHint(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	db := open(t, c)
	ctx := pgtest.Context(t)
	harness.Exec(t, ctx, db, "CREATE TABLE t (id int)")
	for _, query := range []string{"COPY t FROM STDIN", "COPY t TO STDOUT"} {
		if _, err := db.ExecContext(ctx, query); err == nil || !strings.Contains(err.Error(), "COPY") {
			t.Errorf("%s = %v, want an error about COPY", query, err)
		}
		if n := harness.Value[int](t, ctx, db, "SELECT count(*) FROM t"); n != 0 {
			t.Errorf("after %s the table has %d rows, want none", query, n)
		}
	}
}
