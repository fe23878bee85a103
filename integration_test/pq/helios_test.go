package pq_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jmoiron/sqlx"
	"github.com/lib/pq"
	"golang.org/x/sync/errgroup"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospq"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

const readCounter = "SELECT n FROM counter"

// newCluster returns a primary and a replica with a table that has one row.
func newCluster(t *testing.T, o pgtest.Options) (*pgtest.Cluster, context.Context) {
	t.Helper()
	t.Parallel()
	o.Replicas = 1
	c, ctx := pgtest.New(t, o), pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE counter AS SELECT 0 AS n"))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	return c, ctx
}

func wantCounter(t *testing.T, ctx context.Context, db harness.Executor, want int, args ...any) {
	t.Helper()
	if got := harness.Value[int](t, ctx, db, readCounter, args...); got != want {
		t.Fatalf("the counter is %d, want %d", got, want)
	}
}

func TestPQReadsSeeTheCommitsOfOtherProgramsByDefault(t *testing.T) {
	tier.Quick(t)
	c, ctx := newCluster(t, pgtest.Options{})
	db, other := openAs(t, "helios-pq", c.DSN()), openAs(t, "postgres", c.Primary().DSN())
	n := 0
	writeAndRead := func() {
		n++
		harness.Exec(t, ctx, other, "UPDATE counter SET n = $1", n)
		wantCounter(t, ctx, db, n)
	}
	harness.Await(t, "20 reads on the replica", func() bool {
		writeAndRead()
		return replicaReads(t, db) >= 20
	})
	pgtest.OK(t, c.Lag(ctx, c.Nodes[1], time.Hour))
	for range 5 {
		writeAndRead()
	}
}

func TestPQHasSessionsOptionsAndTracers(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{})
	var last atomic.Pointer[helios.Execution]
	db := open(t, c.DSN("consistency=session", "max_lag=0"), helios.WithTracer(func(_ context.Context, e helios.Execution) { last.Store(&e) }))
	awaitReplica(t, db)
	pgtest.OK(t, c.Lag(ctx, c.Nodes[1], time.Hour))
	writer := helios.WithSession(ctx, helios.NewSession())
	harness.Exec(t, writer, db, "UPDATE counter SET n = $1", helios.OnPrimary, 1)
	wantCounter(t, writer, db, 1)
	wantCounter(t, ctx, db, 1, helios.OnPrimary)
	wantCounter(t, writer, db, 0, helios.OnNode(c.Nodes[1].Addr()))
	if e := last.Load(); e.SQL != readCounter || e.Node != c.Nodes[1].Addr() {
		t.Errorf("the tracer got %+v, want the read on the replica", e)
	}
	harness.Await(t, "another session to read on the replica", func() bool {
		return harness.Value[int](t, helios.WithSession(ctx, helios.NewSession()), db, readCounter) == 0
	})
	stmt, err := db.PrepareContext(ctx, "SELECT n + $1 FROM counter")
	pgtest.OK(t, err)
	defer stmt.Close()
	var sum int
	if err := stmt.QueryRowContext(ctx, 2, helios.AtLevel(helios.Strong)).Scan(&sum); err != nil || sum != 3 {
		t.Errorf("a prepared statement with an option = %d, %v, want 3", sum, err)
	}
	if got := harness.ClusterOf(t, db).Status().Primary; got != c.Primary().Addr() {
		t.Errorf("the primary of ClusterOf is %q, want %q", got, c.Primary().Addr())
	}
}

func TestPQInTxRepeatsAfterASerializationFailure(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{})
	db := open(t, c.DSN())
	var failures []error
	pgtest.OK(t, helios.InTx(ctx, db, &sql.TxOptions{Isolation: sql.LevelRepeatableRead}, func(ctx context.Context, tx *sql.Tx) error {
		n := harness.Value[int](t, ctx, tx, readCounter)
		if failures == nil {
			harness.Exec(t, ctx, db, "UPDATE counter SET n = 10")
		}
		_, err := tx.ExecContext(ctx, "UPDATE counter SET n = $1", n+1)
		failures = append(failures, err)
		return err
	}))
	if len(failures) != 2 || !strings.Contains(showError(failures[0]), "(40001)") {
		t.Errorf("the attempts ended with %v, want a *pq.Error with 40001, and nil", failures)
	}
	wantCounter(t, ctx, db, 11)
}

func TestPQListens(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{})
	db := open(t, c.DSN())
	received := errors.New("received")
	err := helios.Listen(ctx, db, "news", func(ctx context.Context, n helios.Notification) error {
		if n.Payload == "5" {
			return received
		}
		_, err := db.ExecContext(ctx, "SELECT pg_notify('news', $1)", 5)
		return err
	})
	if !errors.Is(err, received) {
		t.Errorf("Listen = %v, want the error of the handler", err)
	}
}

func TestPQConcurrentReadsShareRoundTrips(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{})
	db := open(t, c.DSN("pool_max_conns=2", "timezone=Asia/Tokyo"))
	var begun sync.Map // reads of one round trip have the same now()
	var shared atomic.Int64
	read := func(id int) error {
		var text, raw any
		var now time.Time
		want := fmt.Sprint(id)
		if err := db.QueryRowContext(ctx, "SELECT $1::text, $2::bytea, now() FROM counter", id, want).Scan(&text, &raw, &now); err != nil {
			return err
		}
		if text != want || showValue(raw) != showValue([]byte(want)) || now.Location().String() != "Asia/Tokyo" {
			return fmt.Errorf("reader %d got %#v, %#v and %v", id, text, raw, now)
		}
		if _, again := begun.LoadOrStore(now.UnixMicro(), true); again {
			shared.Add(1)
		}
		return nil
	}
	harness.Await(t, "100 reads that share a round trip", func() bool {
		var readers errgroup.Group
		for id := range 64 {
			readers.Go(func() error { return errors.Join(read(id), read(id+100), read(id+200)) })
		}
		pgtest.OK(t, readers.Wait())
		return shared.Load() >= 100
	})
}

func TestPQReadsALoneStandby(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{})
	p := &pair{want: client{db: openAs(t, "postgres", c.Nodes[1].DSN())}, got: client{db: open(t, c.Nodes[1].DSN())}}
	pgtest.OK(t, p.got.db.PingContext(ctx))
	wantCounter(t, ctx, p.got.db, 0)
	p.same(t, ping, query(readCounter), prepared(readCounter), beginReadOnly, query(readCounter), commit)
}

func TestPQReturnsToReplicasWhenNoStateIsLeft(t *testing.T) {
	tier.CI(t)
	c, ctx := newComparison(t), pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, `CREATE TABLE counter AS SELECT 0 AS n;
		CREATE FUNCTION bump() RETURNS void LANGUAGE plpgsql AS 'BEGIN UPDATE counter SET n = counter.n + 1; END';
		CREATE PROCEDURE bump_locally() LANGUAGE plpgsql AS 'BEGIN PERFORM set_config(''app.tenant'', ''a'', true), bump(); END'`))
	for name, steps := range map[string][]step{
		"DO block":             {exec("DO $$BEGIN UPDATE counter SET n = n + 1; PERFORM lower('A'); END$$")},
		"migration":            {exec("CREATE TABLE t (a int); DO $$BEGIN CREATE TYPE e AS ENUM ('a'); EXCEPTION WHEN duplicate_object THEN NULL; END$$; INSERT INTO t VALUES (1)")},
		"DO in transaction":    {beginTx, exec("DO $$BEGIN NULL; END$$"), commit},
		"function that writes": {query("SELECT bump()")},
		"procedure":            {exec("CALL bump_locally()")},
		"trigger":              {exec("INSERT INTO noisy VALUES ('a')")},
		"RESET":                {exec("SET work_mem = '5MB'"), exec("RESET work_mem")},
		"DISCARD ALL":          {exec("PREPARE p AS SELECT"), exec("DISCARD ALL")},
		"local setting":        {beginTx, exec("SELECT set_config('app.tenant', $1, true)", "a"), exec("SET LOCAL app.user_id = 1"), commit},
		"dropped table":        {exec("CREATE TEMP TABLE x (a int)"), exec("DROP TABLE x")},
		"only a lock":          {exec("SELECT pg_advisory_lock(1)")},
		"BEGIN by Exec":        {exec("BEGIN"), exec("UPDATE counter SET n = 0"), exec("COMMIT")},
		"COPY":                 {beginTx, copyRows("COPY counter FROM STDIN", []any{1}), rollback},
		"prepared statement":   {prepared(readCounter)},
	} {
		t.Run(name, func(t *testing.T) {
			program := &client{db: open(t, c.DSN())}
			program.db.SetMaxOpenConns(1)
			awaitReplica(t, program.db)
			for _, s := range steps {
				if seen := s.run(pgtest.Context(t), program); strings.Contains(seen, "pq: ") {
					t.Fatalf("%s: %s", s.name, seen)
				}
			}
			awaitReplica(t, program.db)
		})
	}
}

func TestPQWorksBehindPgBouncer(t *testing.T) {
	tier.CI(t)
	c := newComparison(t)
	if c.TLS() != nil {
		t.Skip("the poolers of the tests do not use TLS")
	}
	primary, replica := fronts.PgBouncer{}.Start(t, c.Nodes[0].Addr()), fronts.PgBouncer{}.Start(t, c.Nodes[1].Addr())
	p := c.pair(t, "helios-pq")
	p.got.db = open(t, strings.NewReplacer(c.Nodes[0].Addr(), primary, c.Nodes[1].Addr(), replica).Replace(c.DSN()))
	awaitReplica(t, p.got.db)
	for _, name := range []string{"constraints", "bad SQL in Prepare", "bad Prepare in a transaction", "savepoints", "result sets", "COPY", "COPY of bad rows", "changed columns"} {
		p.same(t, append(stories[name], exec("DELETE FROM items"))...)
	}
	r := newChooser(t)
	for range rounds(200) {
		p.same(t, r.valueStep())
	}
}

func TestPQConnectsOverTLS(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{TLS: true})
	stranger, err := pgtest.NewAuthority()
	pgtest.OK(t, err)
	certificate, key, err := c.TLS().Authority.Issue("postgres")
	pgtest.OK(t, err)
	host, port, err := net.SplitHostPort(c.Primary().Addr())
	pgtest.OK(t, err)
	base := fmt.Sprintf("host=%s port=%s user=postgres password=%s ", host, port, c.TLS().Password)
	inline := func(mode string, root []byte) string {
		return fmt.Sprintf("sslmode=%s sslinline=true sslrootcert='%s' sslcert='%s' sslkey='%s'", mode, root, certificate, key)
	}
	for name, tc := range map[string]struct{ keys, version string }{ // no version: the connection must fail
		"default":                  {"", "TLSv1.3"},
		"root in a file":           {"sslmode=verify-full sslrootcert=" + c.TLS().CAFile, "TLSv1.3"},
		"highest version":          {"ssl_max_protocol_version=TLSv1.2", "TLSv1.2"},
		"inline, require":          {inline("require", c.TLS().Authority.PEM()), "TLSv1.3"},
		"inline, verify-ca":        {inline("verify-ca", c.TLS().Authority.PEM()), "TLSv1.3"},
		"inline, verify-full":      {inline("verify-full", c.TLS().Authority.PEM()), "TLSv1.3"},
		"other root, require":      {inline("require", stranger.PEM()), ""},
		"other root, verify-ca":    {inline("verify-ca", stranger.PEM()), ""},
		"other root, verify-full":  {inline("verify-full", stranger.PEM()), ""},
		"address with a name":      {"host=db.invalid hostaddr=" + host, "TLSv1.3"},
		"certificate for another":  {"host=db.invalid hostaddr=" + host + " " + inline("verify-full", c.TLS().Authority.PEM()), ""},
		"name that is not checked": {"host=db.invalid hostaddr=" + host + " " + inline("verify-ca", c.TLS().Authority.PEM()), "TLSv1.3"},
	} {
		t.Run(name, func(t *testing.T) {
			own := ""
			if tc.version == "" {
				own = " failover_wait=0"
			}
			for driverName, dsn := range map[string]string{"postgres": base + tc.keys, "helios-pq": base + tc.keys + own} {
				var got string
				err := openAs(t, driverName, dsn).QueryRowContext(ctx, "SELECT version FROM pg_stat_ssl WHERE pid = pg_backend_pid()").Scan(&got)
				if got != tc.version || (err != nil && !strings.Contains(err.Error(), "certificate")) {
					t.Errorf("%s: version %q, %v, want %q", driverName, got, err, tc.version)
				}
			}
		})
	}
	_, err = heliospq.Open(base+inline("require", stranger.PEM()), helios.WithBeforeConnect(func(context.Context, *pgx.ConnConfig) error { return nil }))
	if err == nil {
		t.Error("Open accepts WithBeforeConnect, which replaces the check of sslinline")
	}
	awaitReplica(t, open(t, c.DSN()))
}

func TestPQOpensByNameInSqlx(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{})
	for i, name := range []string{"helios-pq", "postgres-helios-pq"} {
		db, err := sqlx.ConnectContext(ctx, name, forPQ(c.DSN()))
		pgtest.OK(t, err)
		t.Cleanup(func() { pgtest.OK(t, db.Close()) })
		type row struct{ N int }
		_, err = db.NamedExecContext(ctx, "UPDATE counter SET n = :n", row{i + 1})
		pgtest.OK(t, err)
		stmt, err := db.PrepareNamedContext(ctx, "SELECT n FROM counter WHERE n = ANY(:among)")
		pgtest.OK(t, err)
		var got []row
		pgtest.OK(t, stmt.SelectContext(ctx, &got, map[string]any{"among": pq.Array([]int{1, 2})}))
		if len(got) != 1 || got[0].N != i+1 {
			t.Errorf("%s: rows %v, want one with %d", name, got, i+1)
		}
	}
}
