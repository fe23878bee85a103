package catalog

import (
	"context"
	"time"

	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/router"
)

const (
	// trustedFor is the time from the beginning of a check in which statements rely on it.
	// DDL of other programs takes effect after this time at the latest.
	trustedFor = 900 * time.Millisecond
	// keptFor takes its place for plain reads that stay on the primary. It is also the time without use after which a name may be forgotten.
	keptFor = time.Minute
	// headStart is the time before that end in which a statement starts the next check, so that a busy program never waits.
	headStart = 150 * time.Millisecond
	// optionalCheckTimeout limits the wait of a statement that can do without the check.
	optionalCheckTimeout = 400 * time.Millisecond

	// A round because of DDL of this program has the price alteredPause, and one because of code of unknown effect
	// doubtPause. Rounds follow at once until their prices add up to the credit, and then with these pauses.
	alteredPause, alteredCredit = 100 * time.Millisecond, 10 * time.Second
	doubtPause, doubtCredit     = 500 * time.Millisecond, 5 * time.Second
)

// A Place says to which node a hint, a transaction or a held connection binds a statement.
type Place uint8

// The places.
const (
	AnyNode   Place = iota
	OnPrimary       // by a hint or its transaction
	OnHeld          // on a connection that the application holds, and whose search_path it may have set
	OnReplica       // in a transaction that cannot leave its replica
)

// An Answer is the class of a statement that is about to be executed.
type Answer struct {
	Stmt *router.Statement
	// Unchecked is set if the names may lead to code that Stmt does not show, such as a new trigger.
	Unchecked bool
	// MayWrite is set if the statement must count as a write, even if Stmt is a read.
	MayWrite bool
}

// Check returns the class of sql for one execution. If the facts are too old, it has them checked. A write never waits
// for that. Another statement waits at most for probe_timeout, and for half of the time that ctx has left. If it cannot use
// the old facts then, its names count as unknown. A transaction on a replica waits longer.
// ownPath is as for Classify.
func (c *Catalog) Check(ctx context.Context, sql string, ownPath bool, place Place) Answer {
	stmt := c.Classify(sql, ownPath)
	r := c.nodes.Routes()
	if stmt.HasUnknown() {
		if len(r.Replicas) == 0 && r.View.Settled && place != OnReplica {
			return Answer{Stmt: stmt}
		}
	} else if len(stmt.Sources()) == 0 || c.isRecent(stmt) {
		return Answer{Stmt: stmt}
	}
	a := c.checkOld(ctx, stmt, ownPath, place)
	a.MayWrite = a.MayWrite || stmt.Learned() // a.Stmt may be another one
	return a
}

// isRecent reports whether no check of the names in stmt is due, and then notes their use.
func (c *Catalog) isRecent(stmt *router.Statement) bool {
	now := c.now()
	if at := oldest(stmt, checked); at < c.altered.get() || c.isDue(at, now) {
		return false
	}
	noteUse(stmt, now)
	return true
}

// isDue reports whether a statement that relies on the check at the given moment should start the next one.
func (c *Catalog) isDue(at, now moment) bool {
	return now-at > trustedFor-headStart || (at < c.doubted.get() && c.spent.get()-now < doubtCredit)
}

// limit returns the moment after which the check of a name must have begun, if it may have the given age.
func (c *Catalog) limit(now moment, age time.Duration) moment { return max(now-age, c.altered.get()) }

// isValid reports whether all names in stmt were checked after the given moment.
func isValid(stmt *router.Statement, limit moment) bool {
	return !stmt.HasUnknown() && oldest(stmt, checked) > limit
}

// isPlain reports whether stmt only reads tables, according to its facts. It uses no view, policy or function of the application.
func isPlain(stmt *router.Statement) bool {
	return stmt.Class == router.Read && !stmt.ByCatalog && !stmt.Footprint.Derived && !stmt.HasUnknown()
}

// checkOld does the work of Check if names are unknown, or their check is due.
func (c *Catalog) checkOld(ctx context.Context, stmt *router.Statement, ownPath bool, place Place) Answer {
	ctx, cancel := c.withRoutes(ctx)
	defer cancel()
	now := c.now()
	steady := now-oldest(stmt, used) < trustedFor
	noteUse(stmt, now)
	limit := c.limit(now, trustedFor)
	staysOnPrimary := place == OnPrimary || place == OnHeld || (place == AnyNode && stmt.Hint == router.HintPrimary)
	switch {
	case len(c.nodes.Routes().Replicas) == 0 && place != OnReplica:
		if stmt.Class == router.Read && !stmt.HasUnknown() && !isValid(stmt, limit) {
			return Answer{Stmt: c.blind.Get(stmt.SQL)}
		}
		return Answer{Stmt: c.forWrite(stmt, limit).Stmt}
	case place != OnReplica && c.isWrite(stmt):
		// The next check only helps the next write. A read that relies on this one has it checked, see written.go.
		if at := oldest(stmt, checked); at == never || (steady && c.isDue(at, now)) {
			c.want(stmt)
		}
		return c.forWrite(stmt, limit)
	case staysOnPrimary && isPlain(stmt) && isValid(stmt, c.limit(now, keptFor)):
		return Answer{Stmt: stmt}
	case isValid(stmt, limit):
		c.want(stmt)
		return Answer{Stmt: stmt}
	case place != OnReplica && oldest(stmt, checked) < c.altered.get() && !c.affordsRound(now):
		return Answer{Stmt: c.blind.Get(stmt.SQL), Unchecked: true, MayWrite: true}
	case place == OnHeld:
		c.want(stmt)
		return Answer{Stmt: c.blind.Get(stmt.SQL), Unchecked: true}
	default:
		return c.forRead(ctx, stmt, ownPath, place, limit)
	}
}

// withRoutes waits until the nodes are known. The context that it returns limits all waits of a statement.
func (c *Catalog) withRoutes(ctx context.Context) (context.Context, context.CancelFunc) {
	cancel := func() {}
	if deadline, ok := ctx.Deadline(); ok {
		ctx, cancel = context.WithTimeoutCause(ctx, time.Until(deadline)/2, errTimeout)
	}
	c.nodes.KnownRoutes(ctx)
	return ctx, cancel
}

// isWrite reports whether stmt needs the primary even if all its functions and views only read.
func (c *Catalog) isWrite(stmt *router.Statement) bool {
	if stmt.Class < router.Write {
		return false
	}
	if stmt.Is(router.ChangesRows) {
		return true
	}
	best := c.hopeful.Get(stmt.SQL)
	return best.Class >= router.Write && !best.EndsWithTx
}

// forWrite returns the answer for a write, whose names should have been checked after limit.
func (c *Catalog) forWrite(stmt *router.Statement, limit moment) Answer {
	if isValid(stmt, limit) {
		return Answer{Stmt: stmt}
	}
	if !stmt.HasUnknown() && stmt.Footprint.Derived && !stmt.SetsLocal {
		if blind := c.blind.Get(stmt.SQL); blind.SetsLocal { // a function in the text may leave state on the connection by now
			stmt = blind
		}
	}
	return Answer{Stmt: stmt, Unchecked: true}
}

// forRead waits for a check of the names in stmt that begins after limit.
func (c *Catalog) forRead(ctx context.Context, stmt *router.Statement, ownPath bool, place Place, limit moment) Answer {
	altered := c.altered.get()
	onlyOld := isValid(stmt, altered)
	if onlyOld && isPlain(stmt) && primaryIn(c.nodes.Routes()) == nil {
		c.want(stmt) // a replica checks the names for the next reads
		return Answer{Stmt: stmt}
	}
	wait := c.cfg.Timeout
	switch {
	case onlyOld && (isPlain(stmt) || stmt.Class != router.Read):
		wait = min(wait, optionalCheckTimeout)
	case !onlyOld && place == OnReplica: // the statement would fail
		wait += 2 * roundLimit
	}
	began := time.Now()
	c.await(ctx, wait, func() bool {
		stmt = c.Classify(stmt.SQL, ownPath)
		if oldest(stmt, checked) > limit && (!stmt.HasUnknown() || c.Full()) {
			return true
		}
		c.want(stmt)
		return false
	})
	switch {
	case isValid(stmt, limit):
		return Answer{Stmt: stmt}
	case stmt.HasUnknown():
		return Answer{Stmt: stmt, Unchecked: true}
	case isValid(stmt, altered) && (stmt.Class != router.Read || isPlain(stmt) || place == OnReplica || !c.primaryAnswers(began)):
		return Answer{Stmt: stmt, Unchecked: stmt.Class != router.Read}
	default:
		return Answer{Stmt: c.blind.Get(stmt.SQL), Unchecked: true}
	}
}

// primaryAnswers reports whether the primary has refused the last check, or has answered a probe since a late check
// or the given time began. Otherwise it may be down, and a read that is sent there would wait for the failover.
func (c *Catalog) primaryAnswers(since time.Time) bool {
	n := primaryIn(c.nodes.Routes())
	if n == nil || c.failing.Load() {
		return n != nil
	}
	if begun := time.Now().Add(c.begun.get() - c.now()); begun.Before(since) {
		since = begun
	}
	v := nodes.In(c.nodes.Latest(), n.Name())
	return v != nil && v.SeenAt.After(since)
}

// await calls done now and after each round, until it returns true. It gives up after a round has failed, after the
// given time, or when one round has taken that long.
func (c *Catalog) await(ctx context.Context, longest time.Duration, done func() bool) {
	if c.running.Load() {
		longest -= c.now() - c.begun.get()
	}
	for end := time.Now().Add(longest); ; {
		c.mu.Lock()
		ended := c.roundEnded
		c.mu.Unlock()
		left := time.Until(end)
		if done() || c.failing.Load() || left <= 0 || c.nodes.Pause(ctx, left, ended, errTimeout) != nil {
			return
		}
	}
}

// affordsRound reports whether a statement may ask for a round because of DDL of this program. Each such round moves
// c.spent by alteredPause into the future. Without this limit, a stream of DO blocks would keep a backend busy with checks.
func (c *Catalog) affordsRound(now moment) bool { return c.spent.get()-now < alteredCredit }

// want has the names in stmt checked in the background.
func (c *Catalog) want(stmt *router.Statement) {
	news := stmt.HasUnknown() && c.Full() // the goroutine must run, so that it makes room
	for _, source := range stmt.Sources() {
		if e := entryOf(source); !e.wanted.Load() {
			e.wanted.Store(true)
			news = true
		}
	}
	if news {
		c.request(c.wake)
	}
}

// request wakes the goroutine through c.wake or c.wakeForFiles. The first call starts it.
func (c *Catalog) request(wake chan<- struct{}) {
	c.begin.Do(func() { c.nodes.Go((&follower{Catalog: c, link: link{asked: c.nodes.OwnQueries()}}).run) })
	select {
	case wake <- struct{}{}:
	default:
	}
}

// Refresh has the names in sql checked in the background when that is due. Unlike Check, it also does so without replicas.
func (c *Catalog) Refresh(sql string) {
	stmt := c.Classify(sql, false)
	if !stmt.HasUnknown() && c.isRecent(stmt) {
		return
	}
	now := c.now()
	noteUse(stmt, now)
	if oldest(stmt, checked) > c.altered.get() || c.affordsRound(now) {
		c.want(stmt)
	}
}

// Await returns the class of sql for any search_path. It waits for unknown names like Check, also if sql is a write.
func (c *Catalog) Await(ctx context.Context, sql string) *router.Statement {
	stmt := c.Classify(sql, true)
	if len(c.nodes.Routes().Replicas) == 0 {
		return stmt
	}
	now := c.now()
	noteUse(stmt, now)
	return c.forRead(ctx, stmt, true, OnPrimary, c.limit(now, trustedFor)).Stmt
}
