package driver_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

var (
	pgxSeed  = flag.Uint64("pgx-seed", 0, "first seed of TestRandomPgxProgramsRunAsOnPgxpool")
	pgxKinds = flag.String("pgx-steps", "", "kinds of steps in TestRandomPgxProgramsRunAsOnPgxpool, such as batch,copy; all if empty")
)

// Random programs have the same rows, command tags, errors and effects with heliospgx as with
// pgxpool. heliospgx uses a cluster whose replica replays only in a step of the program, and pgxpool
// uses a single server. After a difference, the test removes the steps that the difference does not
// need, and prints the others. This command runs the program of one seed:
//
//	go test ./integration_test/driver -run 'TestRandomPgxPrograms/seed=17$' -pgx-seed=17
func TestRandomPgxProgramsRunAsOnPgxpool(t *testing.T) {
	tier.CI(t)
	programs := uint64(tier.Size(3, 100))
	kinds := selectPgxKinds(t, *pgxKinds)
	w := newPgxWorlds(t)
	failed := 0
	for seed := *pgxSeed; seed < *pgxSeed+programs && failed < 10; seed++ {
		ok := t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			mode := strings.ReplaceAll(execModes[seed%uint64(len(execModes))].String(), " ", "_")
			a := pgxAuthor{random: rand.New(rand.NewPCG(seed, 1)), mode: mode}
			p := pgxProgram{mode: mode, session: seed%3 == 2, steps: a.steps(kinds, 150)}
			if d := w.compare(t, p); d != nil {
				t.Errorf("seed %d, %v", seed, w.shorten(t, d))
			}
		})
		if !ok {
			failed++
		}
	}
	t.Logf("%d steps were compared, and the replica answered %d reads", w.compared, w.replicaReads)
	if w.compared > 1000 && w.replicaReads == 0 {
		t.Error("the replica answered no read, so the test cannot find a stale one")
	}
}

// A pgxProgram is a series of steps with the settings of its pools.
type pgxProgram struct {
	mode    string // value of default_query_exec_mode
	session bool   // whether the context has a helios.Session
	steps   []pgxStep
}

// A pgxDifference is a program whose last step has different results.
type pgxDifference struct {
	pgxProgram
	got, want string
}

func (d *pgxDifference) String() string {
	text := fmt.Sprintf("default_query_exec_mode=%s, session %t:\n", d.mode, d.session)
	for _, s := range d.steps {
		text += "\t" + s.name + "\n"
	}
	return text + fmt.Sprintf("heliospgx: %s\npgxpool:   %s", d.got, d.want)
}

// tenantSchema adds a second schema to worldSchema. The type of codes.x depends on search_path.
const tenantSchema = `
DROP SCHEMA IF EXISTS tenant CASCADE;
CREATE SCHEMA tenant;
CREATE TABLE public.codes (x int);
CREATE TABLE tenant.codes (x text);
CREATE VIEW tenant.plan AS SELECT 'gold' AS name;
INSERT INTO items VALUES (1, 1), (4, 4), (7, 7);`

// pgxWorlds are worlds whose replica replays only on request, so that a stale read does not depend
// on timing.
type pgxWorlds struct {
	*worlds
	replica      *pgx.Conn
	compared     int
	replicaReads uint64
}

func newPgxWorlds(t *testing.T) *pgxWorlds {
	t.Helper()
	w := &pgxWorlds{worlds: newWorlds(t)}
	replica := w.cluster.Replicas()[0]
	pgtest.OK(t, w.cluster.Lag(pgtest.Context(t), replica, 0))
	w.replica = replica.Conn(t)
	return w
}

// replay lets the replica replay during f, and pauses it again.
func (w *pgxWorlds) replay(t *testing.T, f func(*testing.T)) {
	t.Helper()
	harness.PgxExec(t, pgtest.Context(t), w.replica, "SELECT pg_wal_replay_resume()")
	f(t)
	harness.PgxExec(t, pgtest.Context(t), w.replica, "SELECT pg_wal_replay_pause()")
}

// reset creates both schemas anew in both databases.
func (w *pgxWorlds) reset(t *testing.T) {
	t.Helper()
	w.begin(t)
	for _, admin := range w.admins {
		harness.PgxExec(t, pgtest.Context(t), admin, tenantSchema)
	}
	w.caughtUp(t)
}

// compare runs p with new pools, and returns the first difference, or nil.
func (w *pgxWorlds) compare(t *testing.T, p pgxProgram) *pgxDifference {
	t.Helper()
	w.replay(t, w.reset)
	ctx := t.Context()
	if p.session {
		ctx = helios.WithSession(ctx, helios.NewSession())
	}
	mode := "default_query_exec_mode=" + p.mode
	// With a shorter probe_timeout, a busy machine would look like a failed node.
	pool := openPgx(t, w.cluster, mode, "probe_timeout=1m")
	defer pool.Close()
	pgtest.OK(t, pool.Ping(ctx))
	cluster := harness.ClusterOf(t, pool.DB())
	awaitRoles(t, cluster, w.cluster.Primary(), 1)
	defer func() { w.replicaReads += statusOf(cluster, w.cluster.Replicas()[0]).Reads }()
	ours := newHeliosClient(t, pool, func() { w.replay(t, w.caughtUp) })
	defer ours.close()
	theirs := newPgxpoolClient(t, w.single.Primary().DSN(mode))
	defer theirs.close()

	done := pgxProgram{mode: p.mode, session: p.session}
	for _, s := range p.steps {
		if !s.possible(theirs) {
			continue
		}
		done.steps = append(done.steps, s)
		got, want := ours.take(ctx, s), theirs.take(ctx, s)
		if ours.parted {
			break
		}
		// In a failed transaction, pgx may return a syntax error instead of 25P02.
		if got != want && (!strings.Contains(got, "25P02") || !strings.Contains(want, "42601")) {
			return &pgxDifference{done, got, want}
		}
		w.compared++
	}
	return nil
}

// shorten removes steps as long as the last step still differs, for at most half a minute.
func (w *pgxWorlds) shorten(t *testing.T, d *pgxDifference) *pgxDifference {
	t.Helper()
	if strings.Contains(d.got, context.DeadlineExceeded.Error()) {
		return d // each attempt would wait as long
	}
	last, start := d.steps[len(d.steps)-1].name, time.Now()
	for size := len(d.steps) / 2; size > 0; size /= 2 {
		for end := len(d.steps) - 1; end > 0 && time.Since(start) < 30*time.Second; end -= size {
			p := d.pgxProgram
			p.steps = slices.Concat(p.steps[:max(0, end-size)], p.steps[end:])
			if next := w.compare(t, p); next != nil && next.steps[len(next.steps)-1].name == last {
				d, end = next, min(end, len(next.steps)-1+size)
			}
		}
	}
	return d
}
