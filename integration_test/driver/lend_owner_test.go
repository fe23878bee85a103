package driver_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// pgxWant checks the single value of a query.
func pgxWant[T comparable](t testing.TB, ctx context.Context, on harness.PgxRunner, want T, sql string, args ...any) {
	t.Helper()
	var got T
	if err := on.QueryRow(ctx, sql, args...).Scan(&got); err != nil || got != want {
		t.Errorf("%s = %v, %v; want %v", sql, got, err, want)
	}
}

// acquired returns a connection that is released at the end of the test.
func acquired(t testing.TB, ctx context.Context, p *heliospgx.Pool) *heliospgx.Conn {
	t.Helper()
	conn, err := p.Acquire(ctx)
	pgtest.OK(t, err)
	t.Cleanup(conn.Release)
	return conn
}

// begun returns a transaction that is rolled back at the end of the test.
func begun(t testing.TB, ctx context.Context, on interface {
	Begin(context.Context) (pgx.Tx, error)
},
) pgx.Tx {
	t.Helper()
	tx, err := on.Begin(ctx)
	pgtest.OK(t, err)
	t.Cleanup(func() { tx.Rollback(ctx) })
	return tx
}

func oneRow() pgx.CopyFromSource { return pgx.CopyFromRows([][]any{{1}}) }

// turns are programs that use one connection through the driver and through pgx. They get an empty table t,
// and another session.
var turns = map[string]func(t *testing.T, ctx context.Context, conn *heliospgx.Conn, other *pgx.Conn){
	"no notification is lost": func(t *testing.T, ctx context.Context, conn *heliospgx.Conn, other *pgx.Conn) {
		harness.PgxExec(t, ctx, conn, "LISTEN jobs")
		for i := range 20 {
			harness.PgxExec(t, ctx, other, "SELECT pg_notify('jobs', $1)", fmt.Sprint(i))
			if i%2 == 0 {
				harness.PgxExec(t, ctx, conn, "SELECT 1")
			} else {
				conn.Conn()
			}
		}
		harness.PgxExec(t, ctx, other, "NOTIFY jobs, '20'")
		for i := range 21 {
			if n, err := conn.Conn().WaitForNotification(ctx); err != nil || n.Payload != fmt.Sprint(i) {
				t.Fatalf("notification %d = %v, %v", i, n, err)
			}
		}
	},
	"the next session gets no old notification": func(t *testing.T, ctx context.Context, conn *heliospgx.Conn, _ *pgx.Conn) {
		ended, cancel := context.WithCancel(ctx)
		cancel()
		if n, _ := conn.Conn().WaitForNotification(ended); n != nil {
			t.Errorf("a new session has the notification %v", n)
		}
	},
	"Conn leaves the rows of pgx alone": func(t *testing.T, ctx context.Context, conn *heliospgx.Conn, _ *pgx.Conn) {
		rows, _ := conn.Conn().Query(ctx, "SELECT generate_series(1, 5)")
		n := 0
		for ; rows.Next(); n++ {
			conn.Conn().TypeMap()
			if _, err := conn.Exec(ctx, "SELECT 1"); err == nil {
				t.Error("Exec succeeded while rows of pgx are open")
			}
		}
		if n != 5 || rows.Err() != nil {
			t.Errorf("%d rows, %v; want 5", n, rows.Err())
		}
		pgxWant(t, ctx, conn, 7, "SELECT 7")
	},
	"pgx leaves the rows of the driver alone": func(t *testing.T, ctx context.Context, conn *heliospgx.Conn, _ *pgx.Conn) {
		harness.PgxExec(t, ctx, conn, "SET work_mem = '5MB'")
		rows, _ := conn.Query(ctx, "SELECT generate_series(1, 5000)")
		n := 0
		for ; rows.Next(); n++ {
			if _, err := conn.Conn().Exec(ctx, "SELECT 1"); err == nil {
				t.Fatal("pgx executed a statement while rows of the driver are open")
			}
		}
		if n != 5000 || rows.Err() != nil {
			t.Errorf("%d rows, %v; want 5000", n, rows.Err())
		}
		pgxWant(t, ctx, conn.Conn(), 7, "SELECT 7")
	},
	"pgx knows the status and the parameters": func(t *testing.T, ctx context.Context, conn *heliospgx.Conn, _ *pgx.Conn) {
		tx := begun(t, ctx, conn)
		harness.PgxExec(t, ctx, tx, "SET application_name = 'turns'")
		pg := tx.Conn().PgConn()
		got := string(pg.TxStatus()) + pg.ParameterStatus("application_name")
		tx.Exec(ctx, "SELECT 1/0")
		got += string(pg.TxStatus())
		pgtest.OK(t, tx.Rollback(ctx))
		if got += string(pg.TxStatus()); got != "TturnsEI" {
			t.Errorf("pgx has seen %q, want TturnsEI", got)
		}
	},
	"pgx joins a transaction whose first statement has failed": func(t *testing.T, ctx context.Context, conn *heliospgx.Conn, _ *pgx.Conn) {
		tx := begun(t, ctx, conn)
		tx.Exec(ctx, "INSERT INTO missing VALUES ($1)", 1)
		if _, err := tx.Conn().Exec(ctx, "INSERT INTO t VALUES (1)"); err == nil || tx.Conn().PgConn().TxStatus() != 'E' {
			t.Errorf("Exec = %v with the status %c, want an error and E", err, tx.Conn().PgConn().TxStatus())
		}
		pgtest.OK(t, tx.Rollback(ctx))
		pgxWant(t, ctx, conn, 0, "SELECT count(*) FROM t")
	},
	"the driver joins a transaction of pgx": func(t *testing.T, ctx context.Context, conn *heliospgx.Conn, other *pgx.Conn) {
		tx := begun(t, ctx, conn.Conn())
		harness.PgxExec(t, ctx, conn, "INSERT INTO t VALUES (1)")
		pgtest.OK(t, tx.Rollback(ctx))
		pgxWant(t, ctx, other, 0, "SELECT count(*) FROM t")
	},
	"pgx joins a later transaction of the driver": func(t *testing.T, ctx context.Context, conn *heliospgx.Conn, other *pgx.Conn) {
		pg := conn.Conn()
		tx := begun(t, ctx, conn)
		harness.PgxExec(t, ctx, pg, "INSERT INTO t VALUES (1)")
		pgtest.OK(t, tx.Rollback(ctx))
		pgxWant(t, ctx, other, 0, "SELECT count(*) FROM t")
	},
	"a failed write of the driver leaves no transaction": func(t *testing.T, ctx context.Context, conn *heliospgx.Conn, _ *pgx.Conn) {
		pg := conn.Conn()
		if _, err := conn.Exec(helios.WithSession(ctx, helios.NewSession()), "INSERT INTO t VALUES (1 / $1)", 0); failure(err) != "22012 division by zero" {
			t.Errorf("the error is %v, want a division by zero", err)
		}
		pgxWant(t, ctx, pg, 7, "SELECT 7")
	},
	"pgx drops the prepared statements": func(t *testing.T, ctx context.Context, conn *heliospgx.Conn, _ *pgx.Conn) {
		pg := conn.Conn()
		for range 2 {
			harness.PgxExec(t, helios.WithSession(ctx, helios.NewSession()), conn, "INSERT INTO t VALUES ($1)", 1)
			pgtest.OK(t, pg.DeallocateAll(ctx))
		}
	},
	"Commit fails while rows of pgx are open": func(t *testing.T, ctx context.Context, conn *heliospgx.Conn, other *pgx.Conn) {
		tx := begun(t, ctx, conn)
		harness.PgxExec(t, ctx, tx, "INSERT INTO t VALUES (1)")
		rows, _ := tx.Conn().Query(ctx, "SELECT generate_series(1, 5)")
		defer rows.Close()
		if err := tx.Commit(ctx); err == nil {
			t.Error("Commit succeeded")
		}
		harness.PgxExec(t, ctx, other, "BEGIN; LOCK t; COMMIT") // waits for the end of the transaction
		pgxWant(t, ctx, other, 0, "SELECT count(*) FROM t")
	},
	"Conn returns a broken connection": func(t *testing.T, ctx context.Context, conn *heliospgx.Conn, other *pgx.Conn) {
		harness.PgxExec(t, ctx, other, "SELECT pg_terminate_backend($1)", conn.Conn().PgConn().PID())
		for range 2 {
			if _, err := conn.Conn().WaitForNotification(ctx); err == nil {
				t.Error("WaitForNotification succeeded")
			}
			if _, err := conn.Exec(ctx, "SELECT 1"); !errors.Is(err, helios.ErrSessionLost) {
				t.Errorf("Exec = %v, want ErrSessionLost", err)
			}
		}
	},
	"prepared names": func(t *testing.T, ctx context.Context, conn *heliospgx.Conn, _ *pgx.Conn) {
		tx := begun(t, ctx, conn)
		_, err := tx.Prepare(ctx, "ins", "INSERT INTO t VALUES ($1)")
		pgtest.OK(t, err)
		b := &pgx.Batch{}
		b.Queue("ins", 2)
		pgtest.OK(t, tx.SendBatch(ctx, b).Close())
		harness.PgxExec(t, ctx, tx.Conn(), "ins", 3)
		pgtest.OK(t, tx.Commit(ctx))
		_, err = conn.Conn().Prepare(ctx, "sum", "SELECT sum(a) FROM t")
		pgtest.OK(t, err)
		harness.PgxExec(t, ctx, conn, "ins", 4)
		pgxWant(t, ctx, conn, 9, "sum")
		if b.QueuedQueries[0].SQL != "ins" {
			t.Errorf("the batch was changed to %q", b.QueuedQueries[0].SQL)
		}
	},
	"the exec mode does not apply to a prepared name": func(t *testing.T, ctx context.Context, conn *heliospgx.Conn, _ *pgx.Conn) {
		_, err := conn.Conn().Prepare(ctx, "field", "SELECT $1::json->>'A'")
		pgtest.OK(t, err)
		pgxWant(t, ctx, conn, "7", "field", pgx.QueryExecModeExec, struct{ A int }{7})
	},
	"large objects end with their transaction": func(t *testing.T, ctx context.Context, conn *heliospgx.Conn, _ *pgx.Conn) {
		tx := begun(t, ctx, conn)
		objects := tx.LargeObjects()
		pgtest.OK(t, tx.Commit(ctx))
		if _, err := objects.Create(ctx, 0); !errors.Is(err, pgx.ErrTxClosed) {
			t.Errorf("Create after Commit = %v, want ErrTxClosed", err)
		}
	},
}

func TestTheDriverAndPgxTakeTurns(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	other := c.Primary().Conn(t)
	harness.PgxExec(t, pgtest.Context(t), other, "CREATE TABLE t (a int)")
	for name, program := range turns {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(pgtest.Context(t), time.Minute)
			defer cancel()
			p := openPgx(t, c, "pool_max_conns=1")
			harness.PgxExec(t, ctx, other, "DELETE FROM t")
			harness.PgxExec(t, ctx, p, "LISTEN old; NOTIFY old")
			program(t, ctx, acquired(t, ctx, p), other)
		})
	}
}

// Only a connection of which the application has had the *pgx.Conn needs a reset.
func TestCopyPrepareAndLargeObjectsNeedNoReset(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	ctx := pgtest.Context(t)
	harness.PgxExec(t, ctx, c.Primary().Conn(t), "CREATE TABLE t (a int)")
	var prepared atomic.Int32
	p, err := heliospgx.Open(c.DSN("pool_max_conns=1"), helios.WithAfterConnect(func(ctx context.Context, conn *pgx.Conn) error {
		prepared.Add(1)
		_, err := conn.Prepare(ctx, "count", "SELECT count(*) FROM t")
		return err
	}))
	pgtest.OK(t, err)
	defer p.Close()
	pgxWant(t, ctx, p, 0, "count")
	for i := range 3 {
		_, err := p.CopyFrom(ctx, pgx.Identifier{"t"}, []string{"a"}, oneRow())
		pgtest.OK(t, err)
		pgtest.OK(t, pgx.BeginFunc(ctx, p, func(tx pgx.Tx) error {
			_, copyErr := tx.CopyFrom(ctx, pgx.Identifier{"t"}, []string{"a"}, oneRow())
			_, prepareErr := tx.Prepare(ctx, "number", fmt.Sprint("SELECT ", i))
			pgxWant(t, ctx, tx, i, "number")
			objects := tx.LargeObjects()
			_, err := objects.Create(ctx, 0)
			return errors.Join(copyErr, prepareErr, err)
		}))
	}
	pgxWant(t, ctx, p, 6, "count")
	if n := prepared.Load(); n != 1 {
		t.Errorf("the function of WithAfterConnect was called %d times, want 1", n)
	}
}

func TestInTxRunsAgainIfTheConnectionBreaksUnderPgx(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	ctx := pgtest.Context(t)
	other := c.Primary().Conn(t)
	harness.PgxExec(t, ctx, other, "CREATE TABLE t (a int)")
	p := openPgx(t, c)
	for name, use := range map[string]func(tx pgx.Tx, cut func()) error{
		"CopyFrom": func(tx pgx.Tx, cut func()) error {
			_, err := tx.CopyFrom(ctx, pgx.Identifier{"t"}, []string{"a"}, pgx.CopyFromSlice(1, func(int) ([]any, error) { cut(); return []any{1}, nil }))
			return err
		},
		"Conn": func(tx pgx.Tx, cut func()) error {
			pg := tx.Conn()
			cut()
			_, err := pg.Exec(ctx, "INSERT INTO t VALUES (1)")
			return err
		},
		"LargeObjects": func(tx pgx.Tx, cut func()) error {
			objects := tx.LargeObjects()
			cut()
			_, err := objects.Create(ctx, 0)
			return err
		},
		"LargeObjects after the break": func(tx pgx.Tx, cut func()) error {
			cut()
			objects := tx.LargeObjects()
			_, err := objects.Create(ctx, 0)
			return err
		},
	} {
		runs := 0
		err := heliospgx.InTx(ctx, p, pgx.TxOptions{}, func(ctx context.Context, tx pgx.Tx) error {
			runs++
			var pid int
			if err := tx.QueryRow(ctx, "SELECT pg_backend_pid()").Scan(&pid); err != nil {
				return err
			}
			return use(tx, func() {
				if runs == 1 {
					other.Exec(ctx, "SELECT pg_terminate_backend($1)", pid)
					c.Primary().Await(ctx, "SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE pid = $1)", pid)
				}
			})
		})
		if err != nil || runs != 2 {
			t.Errorf("%s: InTx = %v after %d runs, want nil after 2", name, err, runs)
		}
	}
	pgxWant(t, ctx, other, 2, "SELECT count(*) FROM t")
}

// A pgxWrite adds a row to the table t through pgx. It may leave its result open.
type pgxWrite struct {
	seesContext bool // whether pgx tells the driver the context of the statement
	do          func(t *testing.T, ctx context.Context, pg *pgx.Conn)
}

var pgxWrites = map[string]pgxWrite{
	"COPY of pgconn": {false, func(t *testing.T, ctx context.Context, pg *pgx.Conn) {
		_, err := pg.PgConn().CopyFrom(ctx, strings.NewReader("1\n"), "COPY t FROM STDIN CSV")
		pgtest.OK(t, err)
	}},
	"batch of pgconn": {false, func(t *testing.T, ctx context.Context, pg *pgx.Conn) {
		b := &pgconn.Batch{}
		b.ExecParams("INSERT INTO t VALUES (1)", nil, nil, nil, nil)
		pgtest.OK(t, pg.PgConn().ExecBatch(ctx, b).Close())
	}},
	"open rows": {true, func(t *testing.T, ctx context.Context, pg *pgx.Conn) {
		rows, _ := pg.Query(ctx, "INSERT INTO t VALUES (1) RETURNING a")
		t.Cleanup(rows.Close)
		rows.Next()
	}},
	"open batch": {true, func(t *testing.T, ctx context.Context, pg *pgx.Conn) {
		b := &pgx.Batch{}
		b.Queue("INSERT INTO t VALUES (1)")
		results := pg.SendBatch(ctx, b)
		t.Cleanup(func() { results.Close() })
		_, err := results.Exec()
		pgtest.OK(t, err)
	}},
	"commit with another context": {true, func(t *testing.T, ctx context.Context, pg *pgx.Conn) {
		tx := begun(t, t.Context(), pg)
		harness.PgxExec(t, ctx, tx, "INSERT INTO t VALUES (1)")
		pgtest.OK(t, tx.Commit(t.Context()))
	}},
	"commit before an error": {true, func(_ *testing.T, ctx context.Context, pg *pgx.Conn) {
		pg.Exec(ctx, "BEGIN")
		pg.Exec(ctx, "INSERT INTO t VALUES (1); COMMIT; BEGIN; SELECT 1/0")
	}},
}

// The replica replays nothing, so a read that it answers misses the write.
func TestReadsSeeWhatPgxHasWritten(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	base := pgtest.Context(t)
	other, replica := c.Primary().Conn(t), c.Replicas()[0]
	harness.PgxExec(t, base, other, "CREATE TABLE t (a int)")
	p := openPgx(t, c)
	primary, err := p.PrimaryPool(base, nil)
	pgtest.OK(t, err)
	defer primary.Close()
	sources := map[string]func(t *testing.T, ctx context.Context) *pgx.Conn{
		"Conn": func(t *testing.T, ctx context.Context) *pgx.Conn { return acquired(t, ctx, p).Conn() },
		"PrimaryPool": func(t *testing.T, ctx context.Context) *pgx.Conn {
			conn, err := primary.Acquire(ctx)
			pgtest.OK(t, err)
			t.Cleanup(conn.Release)
			return conn.Conn()
		},
	}
	// stopReplay returns when reads with ctx use the replica, which then stays behind.
	stopReplay := func(t *testing.T, ctx context.Context) {
		harness.PgxExec(t, base, other, "DELETE FROM t")
		pgtest.OK(t, replica.Exec(base, "SELECT pg_wal_replay_resume()"))
		pgtest.OK(t, c.WaitCaughtUp(base))
		harness.Await(t, "a read on the replica", func() bool {
			pgxWant(t, ctx, p, 0, "SELECT count(*) FROM t")
			route, _ := harness.ClusterOf(t, p.DB()).Explain(ctx, "SELECT count(*) FROM t")
			return route.Role == "replica"
		})
		pgtest.OK(t, replica.Exec(base, "SELECT pg_wal_replay_pause()"))
	}
	for source, get := range sources {
		for name, write := range pgxWrites {
			for _, session := range []string{"no session", "session of Acquire", "session of the statement"} {
				if session == "session of the statement" && !write.seesContext {
					continue
				}
				t.Run(source+"/"+name+"/"+session, func(t *testing.T) {
					read, acquire, statement := helios.WithSession(base, helios.NewSession()), base, base
					switch session {
					case "no session":
						read = base
					case "session of Acquire":
						acquire = read
					default:
						statement = read
					}
					pg := get(t, acquire)
					stopReplay(t, read)
					write.do(t, statement, pg)
					pgxWant(t, read, p, 1, "SELECT count(*) FROM t")
				})
			}
		}
		t.Run(source+"/reading", func(t *testing.T) {
			pg := get(t, base)
			harness.Await(t, "a read of pgx that leaves other reads on the replica", func() bool { // its names are unknown at first
				stopReplay(t, base)
				harness.PgxExec(t, base, other, "INSERT INTO t VALUES (1)")
				pgxWant(t, base, pg, 1, "SELECT count(*) FROM t")
				pgtest.OK(t, pg.Ping(base))
				return harness.PgxValue[int](t, base, p, "SELECT count(*) FROM t") == 0
			})
		})
		t.Run(source+"/listening", func(t *testing.T) {
			pg := get(t, base)
			harness.PgxExec(t, base, pg, "LISTEN jobs")
			stopReplay(t, base) // so the listener leaves reads on the replica
			harness.PgxExec(t, base, other, "INSERT INTO t VALUES (1); NOTIFY jobs")
			_, err := pg.WaitForNotification(base)
			pgtest.OK(t, err)
			pgxWant(t, base, p, 1, "SELECT count(*) FROM t")
			harness.PgxExec(t, base, pg, "UNLISTEN jobs")
		})
	}
}

// A standby writes nothing, so reads need no primary after pgx has used a connection to it.
func TestPgxOnAStandbyLeavesReadsAlone(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	ctx := pgtest.Context(t)
	p, err := heliospgx.Open(c.DSNOf(c.Replicas(), "target_session_attrs=standby"))
	pgtest.OK(t, err)
	defer p.Close()
	pgtest.OK(t, pgx.BeginTxFunc(ctx, p, pgx.TxOptions{AccessMode: pgx.ReadOnly}, func(tx pgx.Tx) error {
		harness.PgxExec(t, ctx, tx, "SELECT 1")
		return tx.Conn().PgConn().Exec(ctx, "SELECT 1").Close()
	}))
	pgxWant(t, ctx, p, 7, "SELECT 7")
}
