package catalog

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/session"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// statementCacheSize is the number of classified statement texts in the cache. Each takes some
// hundred bytes.
const statementCacheSize = 16384

// maxNames is the maximum number of names that are in use at one time. Statements with further names run
// on the primary.
const maxNames = 8192

// A Config has the settings of a Catalog.
type Config struct {
	// Functions has the functions of the DSN. If it is nil, the database is never asked, and only the text decides.
	Functions *router.Catalog
	Tables    bool // whether the tables of statements are needed
	Log       *slog.Logger
}

// A Catalog classifies the statements of one cluster. It is safe for concurrent use.
type Catalog struct {
	cfg        Config
	nodes      *nodes.Set
	statements *router.Cache
	anywhere   *router.Cache // for connections with an unknown search_path
	onChange   func()

	version atomic.Uint64 // counts changes of the schema by this program, and of the meaning of a name
	trusted atomic.Uint64 // the generation of the facts if they are known to be recent; otherwise 0
	doubted atomic.Bool   // whether doubts has changed since a round has last read it
	failing atomic.Bool   // whether the last look-up has failed or is late
	full    atomic.Bool   // whether there are maxNames names
	seen    session.State // position up to which a replica has the definitions as they are known
	changed session.State // position of the last change of the schema by this program
	wake    chan struct{} // has an element if the goroutine has something to do
	begin   sync.Once

	mu         sync.Mutex
	names      map[name]*entry // guarded by mu
	generation uint64          // guarded by mu; changes when a fact may have changed
	doubts     uint64          // guarded by mu; counts events after which a check must confirm the facts
	confirmed  uint64          // guarded by mu; the value of doubts when the last check began
	outdated   bool            // guarded by mu; whether this program has changed the schema since the last check
	roundEnded chan struct{}   // guarded by mu; closed after the running or next look-up
}

// A name is a reference in a statement.
type name struct {
	router.Reference
	anywhere bool // whether it may mean an object in any schema
}

// An entry is what is known of a name.
type entry struct {
	fact  router.Fact
	known bool
	used  bool // whether a statement has needed it since the last call of dropUnused
}

// New returns a catalog that knows no names yet.
func New(set *nodes.Set, cfg Config) *Catalog {
	c := &Catalog{
		cfg: cfg, nodes: set, statements: router.NewCache(statementCacheSize), anywhere: router.NewCache(statementCacheSize / 8),
		onChange: func() {}, wake: make(chan struct{}, 1), names: map[name]*entry{}, generation: 1, roundEnded: make(chan struct{}),
	}
	c.reclassifyLocked()
	return c
}

// OnChange makes the catalog call f when the tables of earlier statements may have been wrong, before it
// trusts its facts again. It must be called before the catalog is used.
func (c *Catalog) OnChange(f func()) { c.onChange = f }

// reclassifyLocked makes the caches classify each text again when it is needed.
func (c *Catalog) reclassifyLocked() {
	if c.cfg.Functions == nil {
		return
	}
	c.statements.Use(c.cfg.Functions.With(c.generation, func(r router.Reference) (router.Fact, bool) { return c.fact(name{r, false}) }))
	// A connection with its own search_path may also have temporary objects, so its tables stay unknown.
	c.anywhere.Use(c.cfg.Functions.With(0, func(r router.Reference) (router.Fact, bool) { return c.fact(name{r, r.Schema == ""}) }))
}

// fact returns what is known of a name. An unknown name is looked up.
func (c *Catalog) fact(n name) (fact router.Fact, known bool) {
	c.begin.Do(func() { c.nodes.Go((&follower{Catalog: c}).run) })
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.names[n]
	if e == nil {
		if len(c.names) >= maxNames {
			return fact, false
		}
		n.Text, n.Schema = strings.Clone(n.Text), strings.Clone(n.Schema) // else the map would keep the whole statement in memory
		e = new(entry)
		c.names[n] = e
		c.full.Store(len(c.names) >= maxNames)
	}
	e.used = true
	if !e.known || c.outdated {
		c.request()
		return fact, false
	}
	return e.fact, true
}

// request wakes the goroutine.
func (c *Catalog) request() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// Classify returns the class of sql with what is known now. ownPath means that the connection may have
// another search_path than a new one.
func (c *Catalog) Classify(sql string, ownPath bool) *router.Statement {
	if ownPath {
		return c.anywhere.Get(sql)
	}
	return c.statements.Get(sql)
}

// Await waits for the look-up of the unknown names in a result of Classify, and returns the new result. It waits at
// most for probe_timeout, and for half of the time that ctx has left.
func (c *Catalog) Await(ctx context.Context, stmt *router.Statement, ownPath bool) *router.Statement {
	if !c.worthWaiting() {
		return stmt
	}
	limit, cancel := c.nodes.ProbeContext()
	defer cancel()
	if deadline, ok := ctx.Deadline(); ok {
		var stop context.CancelFunc
		ctx, stop = context.WithTimeoutCause(ctx, time.Until(deadline)/2, errTimeout)
		defer stop()
	}
	for r := c.nodes.Routes(); !c.nodes.IsKnown(r) && c.nodes.AwaitKnown(ctx, r) == nil; {
		r = c.nodes.Routes()
	}
	for {
		c.mu.Lock()
		ended, useless := c.roundEnded, len(c.names) >= maxNames && !c.outdated
		c.mu.Unlock()
		if stmt = c.Classify(stmt.SQL, ownPath); !stmt.HasUnknown() || useless || !c.worthWaiting() {
			return stmt
		}
		c.request()
		select {
		case <-ended:
		case <-ctx.Done():
			return stmt
		case <-limit.Done():
			c.failing.Store(true)
			return stmt
		}
	}
}

// worthWaiting reports whether there may be a replica, and look-ups succeed.
func (c *Catalog) worthWaiting() bool {
	r := c.nodes.Routes()
	return (len(r.Replicas) > 0 || !c.nodes.IsKnown(r)) && !c.failing.Load()
}

// Full reports whether there are so many names in use that new ones are not looked up.
func (c *Catalog) Full() bool { return c.full.Load() }

// Len returns the number of texts whose class is cached.
func (c *Catalog) Len() int { return c.statements.Len() }

// Version changes when prepared statements may have become invalid.
func (c *Catalog) Version() uint64 { return c.version.Load() }

// Trusts reports whether a set of tables is known, and was right less than a second ago.
func (c *Catalog) Trusts(t router.Tables) bool {
	return t.Generation != 0 && t.Generation == c.trusted.Load()
}

// Position returns the position that a replica must have replayed so that its functions, views and policies are
// those that the catalog knows.
func (c *Catalog) Position(view *topology.View) wal.LSN { return c.seen.KeptLSN(view) }

// MinLSN is like Position, but returns 0 unless the class of stmt depends on functions of the application.
func (c *Catalog) MinLSN(view *topology.View, stmt *router.Statement) wal.LSN {
	if !stmt.ByCatalog {
		return 0
	}
	return c.Position(view)
}

// Doubt is called after code of unknown effect, which may have changed the schema. No set of tables is
// trusted until the next check.
func (c *Catalog) Doubt() {
	if c.cfg.Functions == nil || !c.cfg.Tables || c.doubted.Load() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.doubtLocked()
}

func (c *Catalog) doubtLocked() {
	c.trusted.Store(0)
	c.doubted.Store(true)
	if c.doubts++; c.doubts == c.confirmed+1 {
		c.request()
	}
}

// SchemaChanged is called after a change of the schema by this program, with its position if that is known.
// No name counts as known until the next check.
func (c *Catalog) SchemaChanged(at session.Token) {
	c.changed.Advance(at)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.version.Add(1)
	c.doubtLocked()
	c.outdated = true
	c.reclassifyLocked()
}
