package driver_test

import (
	"context"
	"database/sql"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

var (
	disturbedSeed     = flag.Int("disturbed-seed", 0, "first seed of TestRandomProgramsRunWhileDisturbed")
	disturbedPrograms = flag.Int("disturbed-programs", 0, "number of programs in TestRandomProgramsRunWhileDisturbed; 0 for the default")
)

// A setting is a way to the servers, and the disturbances that happen on it.
type setting struct {
	name         string
	pooler       *fronts.PgBouncer // nil for direct connections
	queues       bool              // whether the pooler is full or paused at times
	disturbances []disturbance
}

// Most settings have one kind of disturbance, so that the excuse for one hides no error of another.
var disturbedSettings = []setting{
	{"queue", &fronts.PgBouncer{Settings: smallPool}, true, []disturbance{fill, fillDuringWrites, pause, reconnect}},
	{"reload", &fronts.PgBouncer{Settings: smallPool}, false, []disturbance{switchTracking, reload, reload, reconnect}},
	{"mode", &fronts.PgBouncer{Session: true}, false, []disturbance{switchMode, switchTracking, switchMode}},
	{"restart", &fronts.PgBouncer{Settings: smallPool}, false, []disturbance{restart, reconnect}},
	{"schema", &fronts.PgBouncer{Settings: smallPool}, false, []disturbance{changeType, changeType, changeType, changeTable, reconnect}},
	{"schema-direct", nil, false, []disturbance{changeType, changeType, changeType, changeTable}},
	{"queue-old", &fronts.PgBouncer{Old: true, Settings: smallPool}, true, []disturbance{fill, fillDuringWrites, pause, reconnect}},
	{"others-old", &fronts.PgBouncer{Old: true, Settings: smallPool}, false, []disturbance{changeType, changeTable, reload, restart}},
	{"all", &fronts.PgBouncer{Settings: smallPool}, true, []disturbance{fill, pause, reconnect, switchTracking, reload, restart, changeType, changeTable}},
}

// This is TestRandomProgramsRunThroughAPooler while the poolers are full, paused, reloaded,
// reconnected and restarted, and while another program changes the schema. pgx uses its server
// directly and caches no statement, so its answers are always right. helios must have the same
// ones. It may fail only where pgx could fail on the same path: see excuse. The result does not
// depend on timing, but the order of concurrent calls does. This command runs the program of one seed:
//
//	go test ./integration_test/driver -run WhileDisturbed -disturbed-seed=17 -disturbed-programs=1
func TestRandomProgramsRunWhileDisturbed(t *testing.T) {
	tier.Nightly(t)
	programs := *disturbedPrograms
	switch {
	case programs > 0:
	case testing.Short():
		programs = 6 // the other settings repeat or combine these disturbances
	default:
		programs = 5 * len(disturbedSettings)
	}
	w, uncached := newDisturbedWorlds(t)
	for seed := *disturbedSeed; seed < *disturbedSeed+programs; seed++ {
		s := disturbedSettings[seed%len(disturbedSettings)]
		t.Run(fmt.Sprintf("%s/seed=%d", s.name, seed), func(t *testing.T) {
			p := newDisturbedProgram(t, w, s, seed)
			p.sides[1] = uncached
			p.run(t)
			t.Logf("%d calls, %d errors with an excuse", p.calls, p.excuses.total)
			if t.Failed() {
				t.Logf("the last steps:\n%s", strings.Join(p.steps[max(0, len(p.steps)-25):], "\n"))
			}
		})
	}
}

// newDisturbedWorlds returns the servers, and handles of pgx that cache no statement.
func newDisturbedWorlds(t *testing.T) (*worlds, side) {
	t.Helper()
	w := newWorlds(t)
	skipWithTLS(t, w.cluster)
	pgtest.OK(t, w.ours.Close())
	// A sequence keeps the effect of a failed call. The session of a killed pooler keeps its
	// transaction and its locks for a moment.
	w.statements = leaveOut(statements, `numbers|pg_snapshot_xip|pg_try_advisory_xact_lock\(`)
	w.sessionStatements = leaveOut(sessionStatements, needsSession)
	dsn := w.single.Primary().DSN("default_query_exec_mode=describe_exec")
	db, err := sql.Open("pgx", dsn)
	pgtest.OK(t, err)
	t.Cleanup(func() { db.Close() })
	pool, err := pgxpool.New(t.Context(), dsn)
	pgtest.OK(t, err)
	t.Cleanup(pool.Close)
	return w, side{db: db, pool: pool}
}

// A disturbedProgram is a randomProgram with disturbances between its steps.
type disturbedProgram struct {
	randomProgram
	setting setting
	basic   bool             // the first program of a setting has the default exec mode, and disturbs all poolers
	config  fronts.PgBouncer // of the poolers
	poolers []*fronts.Pooler // one for each node
	column  columnType       // of changing.v
	queued  bool             // whether a pooler has had a long queue
	excuses excuses
	calls   int // with helios
}

// connsOfNode is the pool_max_conns of a disturbedProgram.
const connsOfNode = 3

// newDisturbedProgram creates the schema, starts the poolers, and opens helios.
func newDisturbedProgram(t *testing.T, w *worlds, s setting, seed int) *disturbedProgram {
	t.Helper()
	p := &disturbedProgram{setting: s, basic: seed < len(disturbedSettings), column: columnTypes[0]}
	p.worlds, p.random = w, rand.New(rand.NewPCG(uint64(seed), 17))
	w.begin(t)
	p.migrate(t, disturbedSchema)
	hosts := nodeAddrs(w.cluster.Nodes)
	if s.pooler != nil {
		p.config = *s.pooler
		for i, target := range hosts {
			p.poolers = append(p.poolers, p.config.StartPooler(t, target))
			hosts[i] = p.poolers[i].Addr
		}
	}
	probes := "probe_timeout=1m" // on direct connections, a busy machine would otherwise look like a failed node
	if s.queues {
		probes = "probe_interval=200ms"
	}
	mode := "cache_statement"
	if !p.basic {
		mode = pick(p.random, mode, mode, mode, "cache_describe", "describe_exec")
	}
	dsn := fmt.Sprintf("helios://postgres@%s/postgres?sslmode=disable&failover_wait=5m&pool_max_conns=%d&%s&default_query_exec_mode=%s",
		strings.Join(hosts, ","), connsOfNode, probes, mode)
	t.Log(dsn)
	pool, err := heliospgx.Open(dsn)
	pgtest.OK(t, err)
	t.Cleanup(pool.Close)
	p.sides[0] = side{db: pool.DB(), pool: pool}
	ctx := pgtest.Context(t)
	harness.Await(t, "a read on the replica", func() bool { return harness.Value[bool](t, ctx, pool.DB(), "SELECT pg_is_in_recovery()") })
	return p
}

func pick[T any](random *rand.Rand, from ...T) T { return from[random.IntN(len(from))] }

// migrate executes a text in both databases as another program, and waits for the replica.
func (p *disturbedProgram) migrate(t *testing.T, text string) {
	t.Helper()
	for _, admin := range p.admins {
		harness.PgxExec(t, pgtest.Context(t), admin, text)
	}
	p.caughtUp(t)
}

// run causes each disturbance of the setting, in random order. It ends at the first wrong result.
func (p *disturbedProgram) run(t *testing.T) {
	t.Helper()
	ctx := pgtest.Context(t)
	defer p.closeBoth(ctx)
	all := slices.Clone(p.setting.disturbances)
	p.random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	// The first crowd opens the connections and prepares statements on them.
	for _, disturb := range slices.Insert(all, 0, leaveAlone) {
		c := newCrowd(t, p)
		disturb(t, p, c)
		if !c.check(t) {
			return
		}
		for _, text := range changingStatements { // so that none keeps an old type unnoticed
			if !p.insist(t, p.usingChanging(ctx, []string{text}, p.holds())) {
				return
			}
		}
		for range 20 {
			if !p.insist(t, p.next(ctx)) {
				return
			}
		}
	}
	for _, s := range append(lastSteps(ctx), asking(ctx, "SELECT * FROM changing ORDER BY id", false)) {
		if !p.insist(t, s) {
			return
		}
	}
}

// next chooses the next step.
func (p *disturbedProgram) next(ctx context.Context) step {
	if p.random.IntN(2) == 0 {
		return p.step(ctx)
	}
	return p.usingChanging(ctx, changingStatements, p.holds())
}

// holds reports whether the program has a transaction or a session.
func (p *disturbedProgram) holds() bool { return p.sides[0].tx != nil || p.sides[0].conn != nil }

// closeBoth ends the transaction and the session with both drivers.
func (p *disturbedProgram) closeBoth(ctx context.Context) {
	for i := range p.sides {
		closing(ctx).take(&p.sides[i])
	}
	p.parted = false
}

// insist is like both. But after an error with an excuse, it does what an application would do: it
// gives up its transaction, or repeats the step. No call was running during the disturbance, so the
// failed one must have had no effect.
func (p *disturbedProgram) insist(t *testing.T, s step) bool {
	t.Helper()
	ctx := pgtest.Context(t)
	for {
		p.steps = append(p.steps, s.name)
		p.calls++
		held := p.holds()
		got := s.survive(&p.sides[0])
		excused, tooOften := p.excuses.cover(t, s.name, got.problem)
		if !excused {
			ok := p.agree(t, s, got, s.take(&p.sides[1]))
			if p.parted {
				p.closeBoth(ctx)
			}
			return ok
		}
		p.steps = append(p.steps, "\t"+got.problem)
		if held || tooOften {
			p.closeBoth(ctx)
			return true
		}
	}
}

// survive is like take, but reports a panic as a problem.
func (s step) survive(on *side) (a answer) {
	defer func() {
		if r := recover(); r != nil {
			a = answer{problem: fmt.Sprint("panic: ", r)}
		}
	}()
	return s.take(on)
}
