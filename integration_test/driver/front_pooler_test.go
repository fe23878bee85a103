package driver_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The driver keeps the description of a statement, although the server parses it for each execution.
func TestColumnsMayChangeBehindAPooler(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	skipWithTLS(t, c)
	ctx := pgtest.Context(t)
	db := harness.OpenDSN(t, "helios://postgres@"+fronts.PgBouncer{Old: true}.Start(t, c.Primary().Addr())+"/postgres?sslmode=disable&pool_max_conns=1&max_dials=1")
	harness.Exec(t, ctx, db, "CREATE TABLE t AS SELECT 1094861636 AS a") // its bytes are ABCD
	for _, tt := range []struct{ change, want string }{
		{"SELECT", "[1094861636]"},
		{"ALTER TABLE t ALTER a TYPE text USING 'text'", "[text]"},
		{"ALTER TABLE t ALTER a TYPE float8 USING 1.5", "[1.5]"},
		{"ALTER TABLE t ADD b int DEFAULT 2", "[1.5 2]"},
		{"ALTER TABLE t ADD c int DEFAULT 3", "[1.5 2 3]"},
	} {
		pgtest.OK(t, c.Primary().Exec(ctx, tt.change))
		for _, text := range []string{"SELECT * FROM t", "UPDATE t SET a = a RETURNING *"} {
			rows, err := db.QueryContext(ctx, text)
			pgtest.OK(t, err)
			names, err := rows.Columns()
			pgtest.OK(t, err)
			values, targets := make([]string, len(names)), make([]any, len(names))
			for i := range values {
				targets[i] = &values[i]
			}
			for rows.Next() {
				pgtest.OK(t, rows.Scan(targets...))
			}
			if got := fmt.Sprint(values); got != tt.want || rows.Err() != nil {
				t.Errorf("after %s: %s = %s, %v, want %s", tt.change, text, got, rows.Err(), tt.want)
			}
			pgtest.OK(t, rows.Close())
		}
	}
}

// Fewer clients than connections. Reads of one transaction have the same now().
func TestFewReadersShareRoundTripsBehindAPooler(t *testing.T) {
	tier.CI(t)
	const clients = 8
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	skipWithTLS(t, c)
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE t AS SELECT generate_series(0, 7) AS id, 0 AS n"))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	for _, pooler := range []fronts.PgBouncer{{}, {Old: true}} {
		db := harness.OpenDSN(t, "helios://postgres@"+strings.Join(startPoolers(t, pooler, nodeAddrs(c.Nodes)), ",")+"/postgres?sslmode=disable&pool_max_conns=20")
		db.SetMaxIdleConns(clients)
		round := 0
		harness.Await(t, "a round with 20 reads in groups", func() bool {
			var running sync.WaitGroup
			var transactions sync.Map
			var shared atomic.Int64
			round++
			for id := range clients {
				running.Go(func() {
					own := helios.WithSession(ctx, helios.NewSession())
					_, err := db.ExecContext(own, "UPDATE t SET n = $1 WHERE id = $2", round, id)
					for i := 0; i < 20 && err == nil; i++ {
						var n int
						var now string
						if err = db.QueryRowContext(own, "SELECT n, now() FROM t WHERE id = $1", id).Scan(&n, &now); err == nil && n != round {
							err = fmt.Errorf("a read finds %d, want %d", n, round)
						}
						if _, seen := transactions.LoadOrStore(now, nil); seen {
							shared.Add(1)
						}
					}
					if err != nil {
						t.Errorf("%+v: %v", pooler, err)
					}
				})
			}
			running.Wait()
			return shared.Load() >= 20 || t.Failed()
		})
	}
}

// A statement for the primary may fail if the pooler passes it to a standby, but must not be answered there.
func TestAPoolerOverAllServersGivesNoAnswerOfAStandbyForThePrimary(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	skipWithTLS(t, c)
	ctx, addr := pgtest.Context(t), fronts.Addr(t)
	fronts.StartHAProxy(t, fronts.Listener{Addr: addr, Servers: nodeAddrs(c.Nodes)})
	db := harness.OpenDSN(t, "helios://postgres@"+fronts.PgBouncer{}.Start(t, addr)+"/postgres?sslmode=disable&probe_interval=20ms")
	for _, text := range []string{"SELECT pg_is_in_recovery()", "SELECT pg_is_in_recovery(); SELECT 1"} {
		answers := 0
		harness.Await(t, "20 answers", func() bool {
			var standby bool
			if db.QueryRowContext(helios.Primary(ctx), text).Scan(&standby) == nil {
				answers++
			}
			if standby {
				t.Fatalf("a standby has answered %s", text)
			}
			return answers == 20
		})
	}
}

func TestAnOrdinaryUserReadsOnThePrimaryIfNoProofIsPermitted(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.CreateUser(ctx, "app", ""))
	pgtest.OK(t, c.Primary().Exec(ctx, revokeWALFunctions+"; REVOKE ALL ON FUNCTION pg_current_snapshot FROM PUBLIC; CREATE TABLE t (id int); GRANT ALL ON t TO app"))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	pgtest.OK(t, c.Replicas()[0].Exec(ctx, "SELECT pg_wal_replay_pause()"))
	db := openAs(t, c, "app")
	own := helios.WithSession(ctx, helios.NewSession())
	for want := 1; want <= 3; want++ {
		harness.Exec(t, own, db, "INSERT INTO t VALUES (1)")
		if got, inSession := harness.Value[int](t, ctx, db, "SELECT count(*) FROM t"), harness.Value[int](t, own, db, "SELECT count(*) FROM t"); got != want || inSession != want {
			t.Errorf("reads find %d rows, and %d in the session, want %d", got, inSession, want)
		}
	}
	if proof := statusOf(harness.ClusterOf(t, db), c.Primary()).Proof; proof != "none" {
		t.Errorf("Proof = %q, want none", proof)
	}
}
