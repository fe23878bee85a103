package catalog

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/router"
)

// A moment is a value of nodes.Set.Elapsed.
type moment = time.Duration

const (
	// never is the moment of a check that has not happened. It is older than every limit.
	never moment = math.MinInt64 / 2
	// always is the oldest check of no name.
	always moment = math.MaxInt64 / 2
)

// An atomicMoment is a moment that is safe for concurrent use. The zero value is never.
type atomicMoment struct{ sinceNever atomic.Int64 }

func (m *atomicMoment) get() moment   { return moment(m.sinceNever.Load()) + never }
func (m *atomicMoment) set(at moment) { m.sinceNever.Store(int64(at - never)) }

// A name is a reference in a statement.
type name struct {
	router.Reference
	events   router.Events // how the statement writes the relation; 0 if it is not a target
	anywhere bool          // whether it may mean an object in any schema
}

// An entry is what is known of a name. It is the [router.Fact.Source] of its fact, so that a statement finds the age
// of its names without a lock. If the fact changes, a new entry replaces it, and it counts as never checked.
type entry struct {
	name  name
	fact  router.Fact // guarded by Catalog.mu
	known bool        // guarded by Catalog.mu

	checked   atomicMoment // when its last check began
	confirmed atomicMoment // the same, if it has seen all commits of the primary
	used      atomicMoment // when a statement last had the name, up to useStep earlier
	wanted    atomic.Bool  // whether a statement has asked for a check
	written   atomic.Bool  // whether a write has relied on the fact since the last check began

	notes atomic.Pointer[notes] // nil until the fact is known

	files       atomic.Pointer[nameFiles] // nil until they were looked up
	filesWanted atomic.Bool

	// Only the follower uses these.
	keys              []key  // the objects from which the fact follows
	firstUse, lastUse moment // of a series of uses with pauses below longestHabit
	replicaCheck      replicaCheck
}

// useStep is the precision of entry.used. A store for every use would move the cache line between cores.
const useStep = 100 * time.Millisecond

// longestHabit is the longest time after its last use in which a name is checked together with others.
const longestHabit = 10 * time.Second

// isHabit reports whether the name will probably be needed soon. A further name costs far less than a further round. The
// name counts for as long after its last use as it has been in use before.
func (e *entry) isHabit(now moment) bool {
	used := e.used.get()
	if e.lastUse == 0 || used-e.lastUse > longestHabit {
		e.firstUse = used
	}
	e.lastUse = used
	return now-used < min(used-e.firstUse, longestHabit)
}

// confirm records that the fact was right at the given moment.
func (e *entry) confirm(at moment) {
	e.checked.set(at)
	e.confirmed.set(at)
}

// retire makes statements that were classified with e find that it is too old.
func (e *entry) retire() { e.confirm(never) }

// entryOf returns the entry for an element of [router.Statement.Sources]. Catalog.fact gives no other sources.
func entryOf(source any) *entry { return source.(*entry) }

// oldest returns the oldest of the moments that field selects in the entries of stmt.
func oldest(stmt *router.Statement, field func(*entry) *atomicMoment) moment {
	at := always
	for _, source := range stmt.Sources() {
		at = min(at, field(entryOf(source)).get())
	}
	return at
}

func checked(e *entry) *atomicMoment   { return &e.checked }
func confirmed(e *entry) *atomicMoment { return &e.confirmed }
func used(e *entry) *atomicMoment      { return &e.used }

func noteUse(stmt *router.Statement, now moment) {
	for _, source := range stmt.Sources() {
		if e := entryOf(source); now-e.used.get() > useStep {
			e.used.set(now)
		}
	}
}
