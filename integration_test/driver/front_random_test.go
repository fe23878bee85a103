package driver_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// needsSession matches the sessionStatements that create or end state of a server session, or use
// its prepared statements or cursors.
const needsSession = `^(SET|RESET|CREATE TEMPORARY|PREPARE|EXECUTE|DEALLOCATE|DECLARE|FETCH) |pg_advisory_(un)?lock\(`

// This is TestRandomProgramsRunAsOnThePrimary with a pooler in transaction mode before each node of
// the cluster. pgx still uses its server directly.
func TestRandomProgramsRunThroughAPooler(t *testing.T) {
	tier.CI(t)
	programs := uint64(tier.Size(6, 100))
	for i, tt := range []struct {
		name   string
		tier   func(testing.TB)
		pooler fronts.PgBouncer
	}{
		{"new", tier.CI, fronts.PgBouncer{}},
		{"unprepared", tier.Nightly, fronts.PgBouncer{Unprepared: true}},
		{"old", tier.Nightly, fronts.PgBouncer{Old: true}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.tier(t)
			w := newPooledWorlds(t, tt.pooler)
			for n := range programs {
				seed := uint64(i)*programs + n
				t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
					w.begin(t)
					p := randomProgram{worlds: w, random: rand.New(rand.NewPCG(seed, 13))}
					if !p.run(t) {
						t.Logf("the last steps:\n%s", strings.Join(p.steps[max(0, len(p.steps)-15):], "\n"))
					}
				})
			}
		})
	}
}

// newPooledWorlds is like newWorlds, but helios reaches each node through a pooler.
func newPooledWorlds(t *testing.T, b fronts.PgBouncer) *worlds {
	t.Helper()
	w := newWorlds(t)
	skipWithTLS(t, w.cluster)
	w.sessionStatements = leaveOut(sessionStatements, needsSession)
	pgtest.OK(t, w.ours.Close())
	hosts := strings.Join(startPoolers(t, b, nodeAddrs(w.cluster.Nodes)), ",")
	w.ours = harness.OpenDSN(t, "helios://postgres@"+hosts+"/postgres?sslmode=disable")
	ctx := pgtest.Context(t)
	harness.Exec(t, ctx, w.ours, "CREATE SCHEMA first; DROP SCHEMA first") // a replica proves nothing before it has replayed a commit
	harness.Await(t, "a read on the replica", func() bool { return harness.Value[bool](t, ctx, w.ours, "SELECT pg_is_in_recovery()") })
	return w
}
