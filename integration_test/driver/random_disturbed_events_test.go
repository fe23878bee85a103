package driver_test

import (
	"fmt"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
)

// A disturbance is something that an operator or another program does. It may start the callers of
// the crowd, whose results are checked afterwards.
type disturbance func(t *testing.T, p *disturbedProgram, c *crowd)

// smallPool has fewer sessions than a program has connections.
var smallPool = []string{"default_pool_size = 2", "min_pool_size = 2"}

// largestPool is the largest default_pool_size of a pooler that is filled.
const largestPool = 4

func leaveAlone(_ *testing.T, _ *disturbedProgram, c *crowd) { c.start(crowdSize) }

// note adds a disturbance to the steps that a failed test prints.
func (p *disturbedProgram) note(format string, args ...any) {
	p.steps = append(p.steps, "// "+fmt.Sprintf(format, args...))
}

// somePoolers returns the pooler of the primary, that of the replica, or both.
func (p *disturbedProgram) somePoolers(what string) []*fronts.Pooler {
	i := pick(p.random, 0, 1, 2, 2)
	if p.basic {
		i = 2
	}
	p.note("%s: %s", what, []string{"primary", "replica", "both"}[i])
	return [][]*fronts.Pooler{p.poolers[:1], p.poolers[1:], p.poolers}[i]
}

// queue lets the crowd wait at a pooler, and then calls each of ends. The first queue of a program
// lasts for more than four probes. A busy machine only makes it longer.
func (p *disturbedProgram) queue(t *testing.T, c *crowd, at *fronts.Pooler, ends []func()) {
	t.Helper()
	length := 200 * time.Millisecond
	if !p.queued {
		length, p.queued = 4500*time.Millisecond, true
	}
	p.note("for %v", length)
	c.start(len(c.waiting) - lateCallers)
	at.AwaitQueue(t, length*5/6)
	c.start(lateCallers)
	at.AwaitQueue(t, length)
	for _, end := range ends {
		end()
	}
}

// lateCallers is the number of callers that start near the end of a queue.
const lateCallers = 2

// occupy adds more clients to the poolers than they have sessions.
func occupy(t *testing.T, poolers ...*fronts.Pooler) (ends []func()) {
	t.Helper()
	for _, pooler := range poolers {
		for range largestPool + 1 {
			ends = append(ends, pooler.Occupy(t))
		}
	}
	return ends
}

func fill(t *testing.T, p *disturbedProgram, c *crowd) {
	poolers := p.somePoolers("other clients fill the pool")
	p.queue(t, c, poolers[0], occupy(t, poolers...))
}

func fillDuringWrites(t *testing.T, p *disturbedProgram, c *crowd) {
	p.note("other clients fill the pool of the primary, while writes wait for a lock")
	ctx := pgtest.Context(t)
	harness.PgxExec(t, ctx, p.admins[0], "BEGIN; LOCK receipts IN SHARE MODE")
	c.start(crowdSize - lateCallers)
	pgtest.OK(t, p.cluster.Primary().Await(ctx, "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted)"))
	unlock := func() { harness.PgxExec(t, ctx, p.admins[0], "COMMIT") }
	p.queue(t, c, p.poolers[0], append(occupy(t, p.poolers[0]), unlock))
}

func pause(t *testing.T, p *disturbedProgram, c *crowd) {
	var ends []func()
	poolers := p.somePoolers("PAUSE")
	for _, pooler := range poolers {
		ends = append(ends, pooler.Pause(t))
	}
	p.queue(t, c, poolers[0], ends)
}

func reconnect(t *testing.T, p *disturbedProgram, c *crowd) {
	p.excuses.renew(failedLogin)
	c.mayStart()
	times := 1
	if !p.basic {
		times = pick(p.random, 1, 20) // one of many meets a login
	}
	for _, pooler := range p.somePoolers(fmt.Sprintf("%d × RECONNECT", times)) {
		for range times {
			fronts.Command(t, pooler.Addr, "RECONNECT")
		}
		pooler.AwaitServer(t)
	}
}

func restart(t *testing.T, p *disturbedProgram, c *crowd) {
	p.excuses.renew(lostConnection)
	c.mayStart()
	for _, pooler := range p.somePoolers("restart") {
		pooler.Restart(t)
	}
}

// reload changes settings that no client notices.
func reload(t *testing.T, p *disturbedProgram, c *crowd) {
	p.config.Settings = slices.Concat(smallPool, []string{
		fmt.Sprint("default_pool_size = ", pick(p.random, 2, largestPool)),
		fmt.Sprint("server_round_robin = ", p.random.IntN(2)),
		fmt.Sprint("server_reset_query_always = ", p.random.IntN(2)),
	})
	if !p.config.Old && !p.config.Unprepared {
		p.config.Settings = append(p.config.Settings, fmt.Sprint("max_prepared_statements = ", pick(p.random, 10, 200)))
	}
	p.reloadPoolers(t, c)
}

// switchTracking makes the poolers stop or begin to keep track of prepared statements.
func switchTracking(t *testing.T, p *disturbedProgram, c *crowd) {
	p.config.Unprepared = !p.config.Unprepared
	p.config.Settings = leaveOut(p.config.Settings, "max_prepared_statements")
	p.excuses.renew(lostStatement)
	p.reloadPoolers(t, c)
}

// switchMode changes between session mode and transaction mode.
func switchMode(t *testing.T, p *disturbedProgram, c *crowd) {
	p.config.Session = !p.config.Session
	p.excuses.renew(lostStatement)
	p.reloadPoolers(t, c)
}

func (p *disturbedProgram) reloadPoolers(t *testing.T, c *crowd) {
	t.Helper()
	p.note("RELOAD with %+v", p.config)
	c.mayStart()
	for _, pooler := range p.poolers {
		pooler.Reload(t, p.config)
	}
	c.start(crowdSize)
}

func changeType(t *testing.T, p *disturbedProgram, c *crowd) {
	others := slices.DeleteFunc(slices.Clone(columnTypes), func(o columnType) bool { return o.name == p.column.name })
	p.column = pick(p.random, others...)
	p.changeSchema(t, c, fmt.Sprintf("ALTER TABLE changing ALTER v TYPE %s USING %s", p.column.name, p.column.using))
}

func changeTable(t *testing.T, p *disturbedProgram, c *crowd) {
	p.changeSchema(t, c, pick(p.random,
		fmt.Sprintf("ALTER TABLE changing ADD added%d real DEFAULT 0.5", p.calls),
		"ALTER TABLE changing DROP last; ALTER TABLE changing ADD last bigint DEFAULT 7",
		"ALTER TABLE changing RENAME TO former; CREATE TABLE changing AS SELECT last, v, id FROM former; DROP TABLE former",
	))
}

func (p *disturbedProgram) changeSchema(t *testing.T, c *crowd, text string) {
	t.Helper()
	p.closeBoth(pgtest.Context(t)) // the change would wait for the locks of the program
	p.note("%s", text)
	p.excuses.renew(oldTypes)
	c.compareBeforeToo()
	c.mayStart()
	p.migrate(t, text)
}

// An excuse describes the errors that pgx can have after a disturbance. A full or paused
// pooler has none.
type excuse struct {
	problems *regexp.Regexp
	// calls matches the part of a step's name for which each connection can fail once. Other steps
	// must not fail.
	calls *regexp.Regexp
	often bool // whether new connections fail too, so that each caller of a crowd can fail at each call
}

var (
	// pgx finds out that a connection has ended when it uses it.
	lostConnection = &excuse{
		problems: regexp.MustCompile(`EOF|connection reset|broken pipe|node is down`),
		calls:    regexp.MustCompile(``),
	}
	// RECONNECT ends the logins that the pooler has begun, which then count as failed.
	failedLogin = &excuse{
		problems: regexp.MustCompile(`^08P01 (server login has been failing|pgbouncer cannot connect to server)`),
		calls:    regexp.MustCompile(``),
		often:    true,
	}
	// The name of a prepared statement is missing or taken. If PgBouncer does not know it, it ends
	// the connection (handle_bind_command in prepare.c).
	lostStatement = &excuse{
		problems: regexp.MustCompile(`^((26000|42P05) prepared statement "helios_|08P01 prepared statement)`),
		calls:    regexp.MustCompile(``),
	}
	// pgx keeps the types of a statement until it has failed (Conn.Query in conn.go).
	oldTypes = &excuse{
		problems: regexp.MustCompile(`^(0A000 cached plan|08P01 bind message has|42804|42883|22...) |(failed|unable) to encode`),
		calls:    regexp.MustCompile(`(?s)^.* changing [^\n]*`),
	}
)

// excuses count the errors since the last disturbance of each kind.
type excuses struct {
	used  map[*excuse]map[string]int
	total int
}

// renew lets each connection fail once more.
func (x *excuses) renew(e *excuse) {
	if x.used == nil {
		x.used = map[*excuse]map[string]int{}
	}
	x.used[e] = map[string]int{}
}

// cover reports whether the problem of a step is of a kind that has an excuse. The test fails if
// there are more of them than pgx can have.
func (x *excuses) cover(t *testing.T, name, problem string) (excused, tooOften bool) {
	t.Helper()
	for e, used := range x.used {
		if !e.problems.MatchString(problem) || !e.calls.MatchString(name) {
			continue
		}
		key, limit := e.calls.FindString(name), 2*connsOfNode
		if e.often {
			limit = crowdSize * callsOfCaller
		}
		x.total++
		if used[key]++; used[key] == limit+1 {
			t.Errorf("%s:\n%s\nThis is error %d of its kind, and pgx can have %d.", name, problem, used[key], limit)
		}
		return true, used[key] > limit
	}
	return false, false
}
