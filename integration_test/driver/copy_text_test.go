package driver_test

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/pool"
)

// COPY as a statement text is refused, and the session keeps its connection.
func TestCopyAsTextKeepsItsConnection(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE t (n int)"))
	pgtest.OK(t, c.Primary().Exec(ctx, "INSERT INTO t SELECT generate_series(1, 100000)"))
	queries := []string{
		"COPY t FROM STDIN", "COPY t TO STDOUT", "copy (SELECT 1) to stdout",
		"SELECT 1; COPY t FROM STDIN", "COPY t TO STDOUT; SELECT 1",
	}
	for _, params := range []string{"lsn=eager", "lsn=lazy", "resolve=all"} {
		db := open(t, c, params, "pool_max_conns=1")
		s := conn(t, db)
		pid := "SELECT pg_backend_pid()"
		harness.Exec(t, ctx, s, "SET application_name = 'mine'")
		before := harness.Value[int](t, ctx, s, pid)
		for _, query := range queries {
			_, err := s.ExecContext(ctx, query)
			if !errors.Is(err, pool.ErrCopy) || errors.Is(err, helios.ErrOutcomeUnknown) {
				t.Errorf("%s: %s = %v, want %v", params, query, err, pool.ErrCopy)
			}
			if after := harness.Value[int](t, ctx, s, pid); after != before {
				t.Errorf("%s: %s moved the session to another connection", params, query)
			}
		}
		pgtest.OK(t, s.Close())
		for _, query := range queries {
			tx := beginTx(t, ctx, db, nil)
			harness.Exec(t, ctx, tx, "INSERT INTO t VALUES (0)")
			if _, err := tx.ExecContext(ctx, query); !errors.Is(err, pool.ErrCopy) {
				t.Errorf("%s: %s in a transaction = %v, want %v", params, query, err, pool.ErrCopy)
			}
			pgtest.OK(t, tx.Rollback())
			if _, err := db.ExecContext(ctx, query); !errors.Is(err, pool.ErrCopy) {
				t.Errorf("%s: %s = %v, want %v", params, query, err, pool.ErrCopy)
			}
		}
		if n := harness.Value[int](t, ctx, db, "SELECT count(*) FROM t"); n != 100000 {
			t.Errorf("%s: the table has %d rows, want 100000", params, n)
		}
		for _, n := range harness.ClusterOf(t, db).Status().Nodes {
			if n.Conns.Dialed > 1 {
				t.Errorf("%s: %d connections were made, want 1", params, n.Conns.Dialed)
			}
		}
	}
	// COPY to programs and files on the server needs no COPY protocol, so it works.
	db := open(t, c)
	harness.Exec(t, ctx, db, "COPY t TO PROGRAM 'cat > /dev/null'")
	s := conn(t, db)
	pgtest.OK(t, s.Raw(func(dc any) error {
		pg := dc.(interface{ Conn() *pgx.Conn }).Conn()
		_, err := pg.CopyFrom(ctx, pgx.Identifier{"t"}, []string{"n"}, pgx.CopyFromRows([][]any{{1}}))
		return err
	}))
}
