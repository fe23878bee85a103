package catalog

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/session"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
)

// roundLimit is the time limit for one round, without the time to connect.
const roundLimit = 5 * time.Second

// retryPauses are the pauses after rounds that have failed.
var retryPauses = wait.Backoff{First: 100 * time.Millisecond, Longest: 30 * time.Second}

// reportedFailure is the number of failed rounds in a row that is logged. Single ones fail in each failover.
const reportedFailure = 6

var (
	errTimeout = errors.New("the catalog was not read in time")
	errBehind  = errors.New("the replica lacks a change of the schema by this program")
)

// A follower is the goroutine of a catalog. It works in rounds, and only on request. A round reads the objects behind
// some names, and derives their facts again.
type follower struct {
	*Catalog
	objects  map[key]*object
	link     link
	replica  replicaReader
	searches [2]fileSearch // for names with few objects, and for the others
	failures int           // rounds in a row
	unseen   bool          // whether an object has changed since Catalog.seen was last advanced

	changedAt  moment // the last round that has found a change
	state      string // the last answer of link.askState
	stateSince moment // the first round with this state
}

// A round is the check of some names.
type round struct {
	begun   moment
	entries []*entry
	written []*entry     // those of them that had entry.written
	fetched map[key]bool // the objects that it has read
}

// keys returns the objects that the entries have led to before.
func (r *round) keys() map[key]bool {
	keys := map[key]bool{}
	for _, e := range r.entries {
		keys[keyOf(e.name)] = true
		for _, k := range e.keys {
			keys[k] = true
		}
	}
	return keys
}

// primaryIn returns the node whose catalog is certainly the newest, or nil.
func primaryIn(r *nodes.Routes) *nodes.Node {
	if r.Guess {
		return nil
	}
	return cmp.Or(r.Primary, r.ReadablePrimary)
}

// run returns when the nodes are closed.
func (f *follower) run() {
	f.objects = map[key]*object{}
	f.replica = replicaReader{nodes: f.nodes, troubles: map[*nodes.Node]trouble{}}
	defer f.link.close()
	defer f.replica.close()
	tidy := time.NewTicker(keptFor)
	defer tidy.Stop()
	ended := f.nodes.Context()
	for ended.Err() == nil {
		r := f.nodes.Routes()
		if f.replica.follow(r); f.nodes.Asleep() {
			f.rest()
		}
		select {
		case <-f.wake:
			if f.Full() {
				f.tidy(trustedFor)
			}
			f.step()
		case <-f.wakeForFiles:
			f.findFiles()
		case <-tidy.C:
			f.tidy(keptFor)
		case <-r.Replaced:
		case <-ended.Done():
		}
	}
}

// step performs the round that statements have asked for. After a failure it pauses.
func (f *follower) step() {
	r := f.nodes.Routes()
	due := f.plan()
	var err error
	if len(due.entries) > 0 {
		err = f.performAnywhere(r, due)
	}
	f.settleDeferred()
	f.endRound(due, err != nil)
	if err == nil {
		if len(due.entries) > 0 {
			f.failures = 0
		}
		return
	}
	f.link.close()
	if f.failures++; f.failures == reportedFailure && !f.nodes.Closed() {
		f.cfg.Log.Warn("catalog not read: statements with unknown names run on the primary", "node", f.link.nodeName(), "error", err)
	}
	f.nodes.Pause(f.nodes.Context(), retryPauses.After(f.failures-1), r.Replaced, errTimeout) //nolint:errcheck // run looks at the context
	f.failing.Store(len(f.wake) > 0)                                                          // a statement after an idle time waits again
}

// plan begins a round. It has no entries unless a statement needs it.
func (f *follower) plan() *round {
	f.mu.Lock()
	defer f.mu.Unlock()
	now, before := f.tickLocked(), f.begun.get()
	due := &round{begun: now, fetched: map[key]bool{}}
	needed := f.isDue(f.written.get(), now)
	for _, e := range f.names {
		needed = needed || e.wanted.Load()
	}
	if !needed {
		return due
	}
	f.begun.set(now) // before the query, see Doubt
	f.running.Store(true)
	switch spent := max(f.spent.get(), now); {
	case f.altered.get() > before:
		f.spent.set(spent + alteredPause)
	case f.doubted.get() > before && spent-now < doubtCredit:
		f.spent.set(spent + doubtPause)
	}
	for _, e := range f.names {
		habit := e.isHabit(now) && e.known && (now-e.checked.get() > headStart || e.checked.get() < f.doubted.get())
		written := e.written.Swap(false)
		if written {
			due.written = append(due.written, e)
		}
		if habit || written || e.wanted.Load() {
			due.entries = append(due.entries, e)
		}
	}
	return due
}

// endRound lets the statements continue that wait for a round.
func (f *follower) endRound(due *round, failed bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, e := range due.entries {
		e.wanted.Store(false)
	}
	for _, e := range due.written {
		if e.confirmed.get() != due.begun {
			e.written.Store(true)
		}
	}
	f.findOldestWrittenLocked()
	f.running.Store(false)
	f.failing.Store(failed)
	close(f.roundEnded)
	f.roundEnded = make(chan struct{})
}

func (f *follower) findOldestWrittenLocked() {
	at := always
	if len(f.deferred) > 0 {
		at = never
	}
	for _, e := range f.names {
		if e.written.Load() {
			at = min(at, e.confirmed.get())
		}
	}
	f.written.set(at)
}

// performAnywhere carries out a round on the primary, or on a replica if the primary cannot be reached.
func (f *follower) performAnywhere(r *nodes.Routes, due *round) error {
	err := errTimeout
	if n := primaryIn(r); n != nil {
		if err = f.perform(n, true, due); !pool.Counts(err) { // otherwise the prober may not have noticed yet that it is down
			return err
		}
	}
	if len(r.Replicas) == 0 {
		return err
	}
	clear(due.fetched)
	return f.perform(r.Replicas[f.failures%len(r.Replicas)], false, due)
}

// perform carries out a round on the node n.
func (f *follower) perform(n *nodes.Node, primary bool, due *round) error {
	limit := roundLimit
	if !f.link.isOpen(n) {
		limit += n.DialLimit()
		f.state = ""
	}
	ctx, cancel := context.WithTimeoutCause(f.nodes.Context(), limit, errTimeout)
	defer cancel()
	if primary {
		f.nodes.Go(func() { // a primary that hangs, or whose pooler is full, must not delay the look-ups on other nodes
			for r := f.nodes.Routes(); primaryIn(r) == n && ctx.Err() == nil; r = f.nodes.Routes() {
				f.nodes.Pause(ctx, roundLimit, r.Replaced, errTimeout) //nolint:errcheck // the loop looks at ctx
			}
			cancel()
		})
	}
	if err := f.link.open(ctx, n, primary); err != nil {
		return err
	}
	defer f.link.release()
	if same, err := f.confirm(ctx, due); same || err != nil {
		return err
	}
	results, err := f.resolve(ctx, due)
	if err != nil {
		return err
	}
	f.publish(due, results)
	return nil
}

// confirm tries to end a round on the primary without the query for objects. That is possible if no transaction has ended
// since the last checks, or if a tracker or a replica finds no change.
func (f *follower) confirm(ctx context.Context, due *round) (done bool, err error) {
	earliest, needed := always, always
	for _, e := range due.entries {
		earliest = min(earliest, e.confirmed.get())
		if e.wanted.Load() {
			needed = min(needed, e.confirmed.get())
		}
	}
	if !f.link.primary || earliest <= f.altered.get() { // a name is new, or has probably changed
		return false, nil
	}
	state, err := f.link.askState(ctx)
	if err != nil {
		return false, err
	}
	if state == "" || state != f.state {
		f.state, f.stateSince = state, due.begun
	}
	needed = min(needed, f.written.get())
	took := f.now() - due.begun
	limit := took + 3*f.link.node.BeyondTrip(took) // a busy machine delays the others too
	if needed > f.doubted.get() {
		limit = max(limit, trustedFor-replayMargin-(f.now()-needed))
	}
	if earliest < f.stateSince && !f.askOthers(ctx, due, min(limit, optionalCheckTimeout/2)) {
		return false, nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, e := range due.entries {
		e.confirm(due.begun)
	}
	for _, e := range f.names {
		if e.confirmed.get() >= f.stateSince {
			e.confirm(due.begun)
		}
	}
	return true, nil
}

// replayMargin is the time before a statement would wait in which a round does not wait for a replica any more.
const replayMargin = 50 * time.Millisecond

// A result is what a round has found for an entry.
type result struct {
	fact  router.Fact
	notes *notes
	keys  []key
}

// resolve returns the results for the entries of a round. It reads the objects that they have led to before in one
// query, and further ones level by level.
func (f *follower) resolve(ctx context.Context, due *round) (map[*entry]result, error) {
	results, missing := make(map[*entry]result, len(due.entries)), due.keys()
	for len(results) < len(due.entries) {
		if err := f.fetch(ctx, due, missing); err != nil {
			return nil, err
		}
		g := graph{objects: f.objects, fetched: due.fetched, functions: f.cfg.Functions, harmless: f.cfg.Harmless, missing: map[key]bool{}}
		for _, e := range due.entries {
			if _, done := results[e]; !done {
				g.needed = map[key]bool{}
				if fact, why, complete := g.fact(e.name); complete {
					results[e] = result{fact, why, slices.Collect(maps.Keys(g.needed))}
				}
			}
		}
		missing = g.missing
	}
	return results, nil
}

// fetch reads objects from the database, except for known ones that DDL cannot change.
func (f *follower) fetch(ctx context.Context, due *round, wanted map[key]bool) error {
	var keys []key
	for k := range wanted {
		due.fetched[k] = true
		if f.objects[k] == nil || !k.isBuiltIn() {
			keys = append(keys, k)
		}
	}
	found, err := f.link.query(ctx, keys, f.objects)
	if err != nil {
		return err
	}
	if !f.link.primary && f.link.at.LSN < f.changed.KeptLSN(f.nodes.View()) {
		return errBehind
	}
	changed := false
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
	if changed {
		f.unseen, f.changedAt = true, due.begun
		f.onChange(router.Tables{}) // also if no fact changes: a table with recorded writes may have become a partition
	}
	return nil
}

// publish makes the results of a round known.
func (f *follower) publish(due *round, results map[*entry]result) {
	differs := func(e *entry) bool { return e.known && !reflect.DeepEqual(e.fact, results[e].fact) } // only this goroutine writes these fields
	wrong := slices.DeleteFunc(slices.Clone(due.entries), func(e *entry) bool { return !differs(e) })
	for _, e := range wrong {
		e.retire() // before onChange, so that a later write notices it, see Wrote
	}
	if len(wrong) > 0 {
		f.onChange(router.Tables{})
	}
	f.advanceSeen(results)
	f.mu.Lock()
	defer f.mu.Unlock()
	news := false
	for e, r := range results {
		if differs(e) {
			old := e
			e = &entry{name: old.name, firstUse: old.firstUse, lastUse: old.lastUse}
			e.used.set(old.used.get())
			f.names[e.name] = e
		}
		news = news || !e.known
		e.fact, e.known, e.keys = r.fact, true, r.keys
		e.notes.Store(r.notes)
		e.checked.set(due.begun)
		if f.link.primary {
			e.confirmed.set(due.begun)
		}
	}
	if news {
		f.reclassifyLocked()
	}
}

// advanceSeen makes reads that depend on definitions wait for a replica that has those in results.
func (f *follower) advanceSeen(results map[*entry]result) {
	for e, r := range results {
		f.unseen = f.unseen || (r.fact.Use.Derived && e.confirmed.get() == never)
	}
	if f.unseen && f.link.primary {
		f.seen.Advance(session.Token{SystemID: f.nodes.View().SystemID, Timeline: f.link.at.Timeline, LSN: f.link.at.LSN})
		f.unseen = false
	}
}

// rest closes the connections while the program is idle. Other catalogs may rely on the tables of its writes, and cannot
// have them checked while the probes sleep. So these writes count for all tables.
func (f *follower) rest() {
	f.link.close()
	f.replica.close()
	if f.written.get() == always || !f.nodes.Asleep() {
		return
	}
	f.mu.Lock()
	for _, e := range f.names {
		e.written.Store(false)
	}
	f.mu.Unlock()
	f.onChange(router.Tables{})
	f.mu.Lock()
	defer f.mu.Unlock()
	f.findOldestWrittenLocked()
}

// tidy closes the connections if no round has begun for keptFor. If over half of maxNames or maxObjects is taken, it
// also forgets the names that no statement has used for the given time.
func (f *follower) tidy(unused time.Duration) {
	now := f.now()
	if now-f.begun.get() > keptFor {
		f.rest()
	}
	f.mu.Lock()
	before, needed := len(f.names), map[key]bool{}
	crowded := before > maxNames/2 || len(f.objects) > maxObjects/2
	maps.DeleteFunc(f.names, func(_ name, e *entry) bool {
		if crowded && now-e.used.get() > unused && !e.wanted.Load() && !e.written.Load() {
			e.retire()
			return true
		}
		for _, k := range e.keys {
			needed[k] = true
		}
		return false
	})
	dropped := len(f.names) < before
	if dropped {
		f.full.Store(false)
		f.reclassifyLocked()
	}
	f.mu.Unlock()
	maps.DeleteFunc(f.objects, func(k key, _ *object) bool { return !needed[k] })
	if dropped { // changes of their objects would not be noticed
		f.version.Add(1)
		f.onChange(router.Tables{})
	}
}
