package catalog

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/session"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
)

const (
	// trustedFor is the time from the beginning of a check in which the tables of statements count as known.
	// DDL of other programs takes effect after this time at the latest.
	trustedFor = 900 * time.Millisecond
	// checkInterval is the time between two checks if the tables of statements are needed.
	checkInterval = 400 * time.Millisecond
	// doubtPause is the shortest time between two checks that no statement waits for.
	doubtPause = 100 * time.Millisecond
	// checkShare limits the time for such checks to this part of all time.
	checkShare = 5
	// keptFor is the time without use after which a name may be forgotten.
	keptFor = time.Minute
	// roundLimit is the time limit for one round, without the time to connect.
	roundLimit = 5 * time.Second
)

// retryPauses are the pauses after rounds that have failed.
var retryPauses = wait.Backoff{First: 100 * time.Millisecond, Longest: 30 * time.Second}

var (
	errTimeout = errors.New("the catalog was not read in time")
	errBehind  = errors.New("the replica lacks a change of the schema by this program")
)

// A follower is the goroutine of a catalog. It works in rounds. A round checks the known objects for changes if
// that is due, and looks up new names.
type follower struct {
	*Catalog
	objects   map[key]*object
	link      link
	checkedAt time.Time     // when the last check began
	checkTook time.Duration // its duration
	droppedAt time.Time     // when dropUnused was last called
	failures  int           // rounds in a row
	sleeps    uint64        // the value of nodes.Set.Sleeps at the last step
	expiry    *time.Timer   // ends the trust
}

// run returns when the nodes are closed.
func (f *follower) run() {
	f.objects, f.droppedAt = map[key]*object{}, time.Now()
	f.expiry = time.AfterFunc(trustedFor, func() { f.trusted.Store(0) })
	defer f.expiry.Stop()
	defer f.link.close()
	for ended := f.nodes.Context(); ended.Err() == nil; {
		r := f.nodes.Routes()
		pause, wake := f.step(r)
		timer := time.NewTimer(pause)
		select {
		case <-timer.C:
		case <-wake:
		case <-r.Replaced:
		case <-ended.Done():
		}
		timer.Stop()
	}
}

// A round is the work that is due at one moment.
type round struct {
	names           []name // all that are in use
	unknown         []name
	check           bool
	doubts, version uint64 // their values at the beginning
}

// step performs a round if one is due. It returns the pause before the next step, and a channel that ends it.
func (f *follower) step(r *nodes.Routes) (pause time.Duration, wake <-chan struct{}) {
	f.dropAfterSleep()
	f.dropUnused()
	primary := cmp.Or(r.Primary, r.ReadablePrimary)
	due, pause := f.plan(primary != nil && !r.Guess)
	if len(r.Replicas) == 0 || len(due.names) == 0 { // nothing depends on the catalog
		if f.link.close(); len(due.names) == 0 {
			clear(f.objects)
		}
		f.endRound(false)
		return keptFor, f.wake
	}
	if !due.check && len(due.unknown) == 0 {
		f.endRound(false)
		return pause, f.wake
	}
	n, replica := primary, r.Replicas[f.failures%len(r.Replicas)]
	if n == nil || r.Guess {
		n = replica
	}
	err := f.perform(n, n == primary, due)
	if n == primary && pool.Counts(err) && len(due.unknown) > 0 { // the prober may not have noticed yet that it is down
		due.check = false
		err = f.perform(replica, false, due)
	}
	f.endRound(err != nil)
	if err == nil {
		f.failures = 0
		return 0, nil
	}
	f.link.close()
	if f.failures++; f.failures == reportedFailure && !f.nodes.Closed() {
		f.cfg.Log.Warn("catalog not read: statements with unknown names run on the primary", "node", n.Name(), "error", err)
	}
	return retryPauses.After(f.failures - 1), nil
}

// reportedFailure is the number of failed rounds in a row that is logged. Single ones fail in each failover.
const reportedFailure = 6

// endRound lets the statements continue that wait for a round.
func (f *follower) endRound(failed bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failing.Store(failed)
	close(f.roundEnded)
	f.roundEnded = make(chan struct{})
}

// plan returns the round that is due, and the time until the next check.
func (f *follower) plan(hasPrimary bool) (due round, pause time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	due.doubts, due.version = f.doubts, f.version.Load()
	f.doubted.Store(false)
	for n, e := range f.names {
		due.names = append(due.names, n)
		if !e.known {
			due.unknown = append(due.unknown, n)
		}
	}
	interval := keptFor
	switch {
	case f.doubts != f.confirmed:
		interval = doubtPause
	case f.cfg.Tables:
		interval = checkInterval
	}
	if pause = time.Until(f.checkedAt.Add(max(interval, checkShare*f.checkTook))); !hasPrimary {
		pause = keptFor // a replica does not show changes in time
	}
	due.check = pause <= 0 || f.outdated
	return due, min(pause, keptFor)
}

// perform carries out a round on the node n.
func (f *follower) perform(n *nodes.Node, primary bool, due round) error {
	limit := roundLimit
	if !f.link.isOpen(n) {
		limit += n.DialLimit()
	}
	ctx, cancel := context.WithTimeoutCause(f.nodes.Context(), limit, errTimeout)
	defer cancel()
	if primary {
		f.nodes.Go(func() { // a primary that hangs must not delay the look-ups on other nodes
			for r := f.nodes.Routes(); cmp.Or(r.Primary, r.ReadablePrimary) == n && ctx.Err() == nil; r = f.nodes.Routes() {
				f.nodes.Pause(ctx, roundLimit, r.Replaced, errTimeout) //nolint:errcheck // the loop looks at ctx
			}
			cancel()
		})
	}
	if err := f.link.open(ctx, n, primary); err != nil {
		return err
	}
	defer f.link.release()
	begun, changed := time.Now(), false
	if due.check {
		var err error
		if changed, err = f.fetch(ctx, f.changeable()); err != nil {
			return err
		}
		f.checkedAt, f.checkTook = begun, time.Since(begun)
	}
	if changed {
		f.newGeneration()
		due.unknown = due.names
	}
	facts, err := f.resolve(ctx, due.unknown, len(due.unknown) == len(due.names))
	if err != nil {
		return err
	}
	f.publish(due, facts, begun, primary)
	return nil
}

// changeable returns the known objects that DDL can change.
func (f *follower) changeable() (keys []key) {
	for k := range f.objects {
		if k.oid == 0 || k.oid >= firstUserOID {
			keys = append(keys, k)
		}
	}
	return keys
}

// newGeneration ends the trust in all earlier sets of tables, and makes all names be resolved again.
func (f *follower) newGeneration() {
	f.mu.Lock()
	f.trusted.Store(0)
	f.generation++
	for _, e := range f.names {
		e.known = false // statements that are cached keep their class until publish
	}
	f.mu.Unlock()
	f.onChange()
}

// fetch reads objects from the database, and reports whether one of them was known and has changed.
func (f *follower) fetch(ctx context.Context, keys []key) (changed bool, err error) {
	if len(keys) == 0 {
		return false, nil
	}
	found, err := f.link.query(ctx, keys, f.objects)
	if err != nil {
		return false, err
	}
	if !f.link.primary && f.link.at.LSN < f.changed.KeptLSN(f.nodes.View()) {
		return false, errBehind
	}
	for i, k := range keys {
		switch old := f.objects[k]; {
		case found[i] != nil:
			f.objects[k], changed = found[i], changed || old != nil
			if k.oid == 0 && old != nil && old.stamp != "" {
				// A new object that hides another one invalidates no plan, so prepared statements would keep
				// the old meaning of the name. See the notes of PREPARE in PostgreSQL's documentation.
				f.version.Add(1)
			}
		case old == nil:
			f.objects[k] = &object{}
		}
	}
	return changed, nil
}

// resolve returns the facts about names. It fetches the objects that they lead to, one level after the other.
// all means that these are all names, so that other objects can be forgotten.
func (f *follower) resolve(ctx context.Context, names []name, all bool) (map[name]router.Fact, error) {
	facts := make(map[name]router.Fact, len(names))
	g := graph{objects: f.objects, functions: f.cfg.Functions, generation: f.generation, needed: map[key]bool{}} // only this goroutine writes generation
	for open := slices.Clone(names); len(open) > 0; {
		g.missing = map[key]bool{}
		open = slices.DeleteFunc(open, func(n name) (complete bool) {
			facts[n], complete = g.fact(n)
			return complete
		})
		if _, err := f.fetch(ctx, slices.Collect(maps.Keys(g.missing))); err != nil {
			return nil, err
		}
	}
	if all {
		maps.DeleteFunc(f.objects, func(k key, _ *object) bool { return !g.needed[k] })
	}
	return facts, nil
}

// publish makes the result of a round known. begun is a time before its first query.
func (f *follower) publish(due round, facts map[name]router.Fact, begun time.Time, onPrimary bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	news := len(facts) > 0
	if !onPrimary {
		f.trusted.Store(0)
	}
	for n, fact := range facts {
		if fact.Use.Derived && onPrimary {
			f.seen.Advance(session.Token{SystemID: f.nodes.View().SystemID, Timeline: f.link.at.Timeline, LSN: f.link.at.LSN})
		}
		f.names[n].fact, f.names[n].known = fact, true
	}
	if due.check {
		f.confirmed = due.doubts
		if f.outdated && f.version.Load() == due.version {
			f.outdated, news = false, true
		}
		if left := trustedFor - time.Since(begun); onPrimary && f.cfg.Tables && f.doubts == due.doubts && left > 0 {
			f.expiry.Reset(left)
			f.trusted.Store(f.generation)
		}
	}
	if news {
		f.reclassifyLocked()
	}
}

// dropAfterSleep forgets all names when the probes stop. Without replicas there are no checks, so the
// first statement after the sleep must look them up again.
func (f *follower) dropAfterSleep() {
	sleeps := f.nodes.Sleeps()
	if sleeps == f.sleeps {
		return
	}
	f.sleeps, f.checkedAt, f.failures = sleeps, time.Time{}, 0
	clear(f.objects)
	f.mu.Lock()
	clear(f.names)
	f.full.Store(false)
	f.reclassifyLocked()
	f.mu.Unlock()
	f.newGeneration()
}

// dropUnused forgets the names that no statement has needed for keptFor, so that the checks cost nothing in an
// idle program. Their changes are not noticed any more, so this counts as a change.
func (f *follower) dropUnused() {
	if time.Since(f.droppedAt) < keptFor {
		return
	}
	f.droppedAt = time.Now()
	if r := f.nodes.Routes(); r.Primary == nil || r.Guess || f.failures > 0 { // they might not be found again
		return
	}
	f.mu.Lock()
	before := len(f.names)
	maps.DeleteFunc(f.names, func(_ name, e *entry) bool {
		used := e.used
		e.used = false
		return !used
	})
	f.reclassifyLocked() // this marks the names that are still in use
	f.full.Store(len(f.names) >= maxNames)
	dropped := len(f.names) < before
	f.mu.Unlock()
	if dropped {
		f.newGeneration()
		f.checkedAt = time.Time{}
	}
}
