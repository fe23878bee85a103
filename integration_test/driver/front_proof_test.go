package driver_test

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	paths "github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/pool"
)

// dialAsBehindAPooler returns a connection that behaves as behind a pooler without prepared statements.
func dialAsBehindAPooler(t *testing.T, dsn string) *pool.Conn {
	t.Helper()
	config, err := pgx.ParseConfig(dsn)
	pgtest.OK(t, err)
	path := &paths.Path{Pooler: paths.Pooler{Found: true, Shares: true, Unnamed: true}}
	conn, err := pool.Dial(pgtest.Context(t), pool.DialOptions{Config: config, Traffic: new(pool.Traffic), Path: path})
	pgtest.OK(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

// A group that gives up reuses its memory at once, and its answers are read in the background.
func TestTheAnswersToABatchAreReadAfterItsMemoryIsReused(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{Shared: true}), pgtest.Context(t)
	conn := dialAsBehindAPooler(t, c.Primary().DSN())
	p, err := conn.Prepare(ctx, "SELECT 1", false)
	pgtest.OK(t, err)
	var bound pool.Bound
	pgtest.OK(t, bound.Encode(conn, p, nil, nil))
	batch := []*pool.Bound{&bound, &bound}
	call := conn.NewCall()
	call.Batch = batch
	pgtest.OK(t, conn.Send(ctx))
	clear(batch)
	if err := conn.Drain(ctx); err != nil || !call.Completed || !conn.Clean() {
		t.Errorf("Drain = %v; completed %v, clean %v", err, call.Completed, conn.Clean())
	}
}

// A pooler may pass a read to a session in which the proof is not prepared. DEALLOCATE ALL has the same effect on a
// direct connection, at a moment that the test chooses.
func TestAReadSucceedsInASessionThatLacksTheProof(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{Shared: true}), pgtest.Context(t)
	conn := dialAsBehindAPooler(t, c.Primary().DSN())
	run := func(text string) {
		conn.NewCall().Text = text
		pgtest.OK(t, nodes.Exchange(ctx, conn))
	}
	run("CREATE SEQUENCE executions")
	count := pool.OneShot("SELECT count(*) FROM pg_prepared_statements, nextval('executions')")
	readHasNamedProof := func(whole bool) (named bool) {
		pgtest.OK(t, conn.Bind(count, nil, nil))
		call := conn.NewCall()
		call.Check, call.Main, call.Look, call.Whole = true, count, true, whole
		pgtest.OK(t, conn.Send(ctx))
		event, err := conn.Next(ctx)
		if event != pool.EventRow || err != nil {
			t.Fatalf("Next = %v, %v, and the server's error is %v, want a row", event, err, call.Err)
		}
		named = string(conn.Row()[0]) == "1"
		if err := conn.Drain(ctx); err != nil || call.Err != nil || call.Position == 0 || !conn.Clean() {
			t.Fatalf("the read ended with %v, %v, position %v, clean %v", err, call.Err, call.Position, conn.Clean())
		}
		return named
	}

	for i := range 10 {
		if i%2 == 1 {
			run("DEALLOCATE ALL")
		}
		if !readHasNamedProof(i > 5) {
			t.Errorf("read %d: the proof is not prepared", i)
		}
	}
	if got := harness.Value[int](t, ctx, harness.OpenDSN(t, c.DSN()), "SELECT last_value FROM executions"); got != 10 {
		t.Errorf("10 reads were executed %d times", got)
	}
}

// With server_round_robin, a call that is sent again reaches another session than the one that has refused it.
func TestTheProofGetsPreparedInSessionsThatTakeTurns(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{Shared: true}), pgtest.Context(t)
	skipWithTLS(t, c)
	dsn := "postgres://postgres@" + fronts.PgBouncer{Old: true}.Start(t, c.Primary().Addr()) + "/postgres?sslmode=disable"
	run := func(conn *pool.Conn, text string) {
		conn.NewCall().Text = text
		pgtest.OK(t, nodes.Exchange(ctx, conn))
	}
	var conns [4]*pool.Conn
	for i := range conns { // each transaction makes the pooler open a session
		conns[i] = dialAsBehindAPooler(t, dsn)
		run(conns[i], "BEGIN")
	}
	for _, conn := range conns {
		run(conn, "COMMIT")
	}
	conn, earlier := conns[0], pool.OneShot("SELECT count(*) FROM pg_prepared_statements WHERE prepare_time < now()")
	for reads, inARow := 0, 0; inARow < 50; reads++ {
		if reads == 1000 {
			t.Fatalf("after %d reads, the proof is still parsed again and again", reads)
		}
		pgtest.OK(t, conn.Bind(earlier, nil, nil))
		call := conn.NewCall()
		call.Check, call.Main = true, earlier
		pgtest.OK(t, conn.Send(ctx))
		if event, err := conn.Next(ctx); event != pool.EventRow || err != nil {
			t.Fatalf("Next = %v, %v, and the server's error is %v, want a row", event, err, call.Err)
		}
		if inARow++; string(conn.Row()[0]) != "1" {
			inARow = 0
		}
		pgtest.OK(t, conn.Drain(ctx))
	}
}
