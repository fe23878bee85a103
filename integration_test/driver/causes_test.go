package driver_test

import (
	"context"
	"database/sql"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/wait"
)

const causesSchema = `
CREATE TABLE orders (id int); CREATE TABLE counters (n int); INSERT INTO counters VALUES (0);
CREATE TABLE docs (owner int); CREATE TABLE events (id int); CREATE UNLOGGED TABLE cache (id int);
CREATE FUNCTION "Rate"() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
CREATE FUNCTION price_of() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
CREATE VIEW prices AS SELECT price_of(); CREATE VIEW offers AS SELECT * FROM prices;
CREATE FUNCTION tenant() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
ALTER TABLE docs ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON docs USING (owner = tenant());
CREATE FUNCTION report() RETURNS int LANGUAGE plpgsql AS 'BEGIN EXECUTE ''SELECT 1''; RETURN 1; END';
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN EXECUTE ''SELECT 1''; RETURN NEW; END';
CREATE TRIGGER audit BEFORE INSERT ON events FOR EACH ROW EXECUTE FUNCTION audit();
CREATE FUNCTION place() RETURNS int LANGUAGE sql AS 'INSERT INTO orders VALUES (1) RETURNING 1';
CREATE FUNCTION bump() RETURNS int LANGUAGE plpgsql AS 'BEGIN EXECUTE ''UPDATE counters SET n = 1''; RETURN 1; END'`

// A habit is what a program does again and again.
type habit struct {
	params       []string
	ddl          string // executed once before
	write, other string // before each read, by this program and by another one, while the replica does not replay
	replays      bool   // whether the replica goes on soon after the read has begun
	from         string // what the read counts; orders if empty
	hint         bool
	session      bool
	tx           *sql.TxOptions
	first        string // executed before the read in the transaction
	onConn       string // executed before the read on the same sql.Conn
}

// A causeCase has a habit whose read runs on the primary, and the habit after the remedy.
type causeCase struct {
	before, after         habit
	reason, cause, remedy string
}

func causeCases(tracker, closed string) map[string]causeCase {
	const insert, update = "INSERT INTO orders VALUES (1)", "UPDATE counters SET n = n + 1"
	global, tracked := []string{"consistency=global"}, []string{"consistency=global", "companion_sslmode=disable", "tracker=" + tracker}
	waits, oneSnapshot := "catch_up=1m", &sql.TxOptions{ReadOnly: true, Isolation: sql.LevelRepeatableRead}
	runs := func(from, reason, cause, ddl string) causeCase {
		return causeCase{habit{from: from}, habit{from: from, ddl: ddl}, reason, cause, "run " + ddl}
	}
	return map[string]causeCase{
		"a volatile function": runs(`"Rate"()`, "function", "function Rate is volatile", `ALTER FUNCTION public."Rate" STABLE`),
		"a function behind two views": runs("offers", "function",
			"function price_of is volatile (through relation offers, relation prices)", "ALTER FUNCTION public.price_of STABLE"),
		"a function in a policy": runs("docs", "function",
			"function tenant is volatile (through a policy of relation docs)", "ALTER FUNCTION public.tenant STABLE"),
		"an unlogged table": runs("cache", "statement", "relation cache is unlogged", "ALTER TABLE public.cache SET LOGGED"),
		"a function with EXECUTE": {
			habit{from: "report()"},
			habit{from: "report()", params: []string{"read_functions=public.report"}},
			"function", "function report uses EXECUTE", "add public.report to the key read_functions",
		},
		"a write to the same table": {
			habit{write: insert},
			habit{write: insert, params: []string{waits}, replays: true},
			"behind", "this process has written table orders", "set catch_up",
		},
		"a write of another user": {habit{write: insert}, habit{write: insert, session: true}, "behind", "table orders", "give each user a session"},
		"RETURNING on another table": {
			habit{write: update + " RETURNING n"},
			habit{write: update},
			"behind", "UPDATE counters counts for all tables, because it returns", "leave out RETURNING",
		},
		"a trigger with EXECUTE": {
			habit{write: "INSERT INTO events VALUES (1)"},
			habit{write: "INSERT INTO events VALUES (1)", ddl: "CREATE OR REPLACE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'"},
			"behind", "INSERT events counts for all tables, because function audit uses EXECUTE (through a trigger of relation events)", "without EXECUTE",
		},
		"another program, without a tracker": {
			habit{other: update, params: global},
			habit{other: update, params: tracked},
			"behind", "without a tracker each commit counts for all tables", "helios wal track",
		},
		"another program, on the same table": {
			habit{other: insert, params: tracked},
			habit{other: insert, params: append(tracked, waits), replays: true},
			"behind", "some program has written table orders", "set catch_up",
		},
		"a leased read without companions": {
			habit{other: update, params: []string{"consistency=leased"}},
			habit{other: update, params: []string{"consistency=leased", waits}, replays: true},
			"behind", "some program has committed", "whether leases work; or set catch_up",
		},
		"a tracker at a wrong address": {
			habit{other: update, params: []string{"consistency=global", "companion_sslmode=disable", "tracker=" + closed}},
			habit{other: update, params: tracked},
			"behind", "connection refused", "correct its address",
		},
		"a transaction": {
			habit{tx: &sql.TxOptions{}},
			habit{tx: &sql.TxOptions{ReadOnly: true, Isolation: sql.LevelRepeatableRead}},
			"transaction", "its transaction may write", "ReadOnly: true",
		},
		"a later read of a read-only transaction": {
			habit{other: update, params: global, tx: oneSnapshot, first: "SELECT count(*) FROM counters"},
			habit{other: update, params: append(global, waits), tx: oneSnapshot, first: "SELECT count(*) FROM counters", replays: true},
			"behind", "may read any table; its transaction has begun on the primary with SELECT counters", "set catch_up",
		},
		"read committed, with global": {
			habit{other: update, params: global, tx: &sql.TxOptions{ReadOnly: true}},
			habit{other: update, params: append(global, waits), tx: oneSnapshot, replays: true},
			"transaction", "read committed", "LevelRepeatableRead}, and set catch_up",
		},
		"a global read of a table that this process writes": {
			habit{write: insert, params: global},
			habit{write: insert, params: append(global, waits), replays: true},
			"behind", "some program has written table orders", "set catch_up",
		},
		"a setting on the connection": {
			habit{onConn: "SET work_mem = '1MB'"},
			habit{params: []string{"work_mem=1MB"}},
			"transaction", "state on the server, from SET", "into the connection string",
		},
		"a hint":        {habit{hint: true}, habit{}, "requested", "a hint asks for the primary", "remove the hint"},
		"a strong read": {habit{params: []string{"consistency=strong"}}, habit{params: global}, "requested", "level is strong", "consistency=global"},
	}
}

// causesInCI has one case for each part of the driver that names a cause.
var causesInCI = []string{
	"a function behind two views", "a write to the same table", "a trigger with EXECUTE", "another program, on the same table",
	"a tracker at a wrong address", "a setting on the connection", "a later read of a read-only transaction",
}

func (h *habit) read() string {
	if h.from == "" {
		return "SELECT pg_is_in_recovery() FROM (SELECT count(*) FROM orders) c"
	}
	return "SELECT pg_is_in_recovery() FROM (SELECT count(*) FROM " + h.from + ") c"
}

// open returns a handle for the habit, and the last execution of its read.
func (h *habit) open(t *testing.T, c *pgtest.Cluster) (*sql.DB, *atomic.Pointer[helios.Execution]) {
	t.Helper()
	if h.ddl != "" {
		pgtest.OK(t, c.Primary().Exec(pgtest.Context(t), h.ddl))
	}
	last := new(atomic.Pointer[helios.Execution])
	db, err := helios.Open(c.DSN(h.params...), helios.WithTracer(func(_ context.Context, e helios.Execution) {
		if e.SQL == h.read() {
			last.Store(&e)
		}
	}))
	pgtest.OK(t, err)
	t.Cleanup(func() { db.Close() })
	return db, last
}

// do reports whether the replica has answered the read, and what Explain says just after it.
func (h *habit) do(t *testing.T, c *pgtest.Cluster, db *sql.DB) (onReplica bool, explained helios.Route) {
	t.Helper()
	ctx, replica := pgtest.Context(t), c.Nodes[1]
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	harness.Value[bool](t, ctx, db, "SELECT true FROM counters")
	pgtest.OK(t, replica.Exec(ctx, "SELECT pg_wal_replay_pause()"))
	resume := func() { replica.Exec(ctx, "SELECT pg_wal_replay_resume()") }
	defer resume()
	if h.write != "" {
		harness.Exec(t, ctx, db, h.write)
	}
	if h.other != "" {
		pgtest.OK(t, c.Primary().Exec(ctx, h.other))
	}
	if h.replays {
		defer time.AfterFunc(20*time.Millisecond, resume).Stop()
	}
	if h.hint {
		ctx = helios.Primary(ctx)
	}
	if h.session {
		ctx = helios.WithSession(ctx, helios.NewSession())
	}
	var on harness.Executor = db
	switch {
	case h.tx != nil:
		tx := beginTx(t, ctx, db, h.tx)
		defer tx.Rollback()
		on = tx
		if h.first != "" {
			harness.Exec(t, ctx, tx, h.first)
		}
	case h.onConn != "":
		conn, err := db.Conn(ctx)
		pgtest.OK(t, err)
		defer conn.Close()
		harness.Exec(t, ctx, conn, h.onConn)
		on = conn
	}
	onReplica = harness.Value[bool](t, ctx, on, h.read())
	explained, err := harness.ClusterOf(t, db).Explain(ctx, h.read())
	pgtest.OK(t, err)
	return onReplica, explained
}

func TestTheListNamesEachCauseAndItsRemedyMovesTheRead(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	pgtest.OK(t, c.Primary().Exec(pgtest.Context(t), causesSchema))
	tracker := "127.0.0.1:" + strconv.Itoa(harness.FreePort(t))
	startTracker(t, c, tracker)
	for name, tt := range causeCases(tracker, "127.0.0.1:"+strconv.Itoa(harness.FreePort(t))) {
		t.Run(name, func(t *testing.T) {
			if !slices.Contains(causesInCI, name) {
				tier.Nightly(t)
			}
			db, last := tt.before.open(t, c)
			cluster := harness.ClusterOf(t, db)
			fits := func(reason, cause, remedy string) bool {
				sameReason := reason == tt.reason || (tt.reason == "behind" && reason == "unknown_position")
				return sameReason && strings.Contains(cause, tt.cause) && strings.Contains(remedy, tt.remedy)
			}
			var route helios.Route
			defer func() {
				if t.Failed() {
					t.Logf("list: %+v\ntrace: %+v\nExplain: %+v", cluster.CostliestReads(), last.Load(), route)
				}
			}()
			harness.Await(t, "the cause in the list, the trace and Explain", func() bool {
				if last.Load() != nil {
					pgtest.OK(t, wait.For(t.Context(), 300*time.Millisecond)) // saves work: the list renews a cause once a second
				}
				_, route = tt.before.do(t, c, db)
				e := last.Load()
				// A handle that has measured a long lag advises no catch_up. PostgreSQL 13 causes such a lag, because
				// recoveryPausesHere in xlog.c sleeps for a second.
				if strings.Contains(tt.remedy, "catch_up") && strings.Contains(e.Remedy, "find out why the replicas are") {
					db.Close()
					db, last = tt.before.open(t, c)
					cluster = harness.ClusterOf(t, db)
					return false
				}
				listed := slices.ContainsFunc(cluster.CostliestReads(), func(r helios.PrimaryRead) bool {
					return r.SQL == tt.before.read() && fits(r.Reason, r.Cause, r.Remedy) && cluster.Stats().PrimaryReads[r.Reason] >= r.Calls
				})
				knowsConn := tt.before.tx == nil && tt.before.onConn == ""
				explained := !knowsConn || (route.Role == "primary" && fits(route.PrimaryReason, route.Cause, route.Remedy))
				return listed && explained && e.Role == "primary" && fits(e.PrimaryReason, e.Cause, e.Remedy)
			})
			db.Close()
			db, last = tt.after.open(t, c)
			harness.Await(t, "a read on the replica after the remedy", func() (onReplica bool) {
				onReplica, route = tt.after.do(t, c, db)
				return onReplica
			})
			if e := last.Load(); e.Role != "replica" || e.PrimaryReason != "" {
				t.Errorf("the trace of the read on the replica is %+v", e)
			}
		})
	}
	t.Run("a function that writes is no read", func(t *testing.T) {
		db, ctx := open(t, c), pgtest.Context(t)
		for range 3 {
			harness.Value[int](t, ctx, db, "SELECT place()")
			harness.Value[int](t, ctx, db, "SELECT bump()")
		}
		if cluster := harness.ClusterOf(t, db); len(cluster.CostliestReads()) != 0 || cluster.Stats().PrimaryReads["function"] != 0 {
			t.Errorf("list = %+v, reasons = %v; want no read", cluster.CostliestReads(), cluster.Stats().PrimaryReads)
		}
	})
}
