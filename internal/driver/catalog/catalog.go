package catalog

import (
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/session"
	"github.com/heliosdb/helios/internal/tracker"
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
	Harmless  []string      // the key harmless_extensions
	Tables    bool          // whether the tables of statements are needed
	Timeout   time.Duration // the longest wait of a statement
	Log       *slog.Logger
}

// A Catalog classifies the statements of one cluster. It is safe for concurrent use.
type Catalog struct {
	cfg        Config
	nodes      *nodes.Set
	statements *router.Cache
	anywhere   *router.Cache // for connections with an unknown search_path
	blind      *router.Cache // knows no name
	hopeful    *router.Cache // takes each name for harmless
	onChange   func(router.Tables)

	version atomic.Uint64 // counts changes of the schema by this program, and of the meaning of a name
	altered atomicMoment  // the last change of the schema by this program; written under mu
	doubted atomicMoment  // the same, or the last code of unknown effect; written under mu
	written atomicMoment  // the oldest confirmation of a name with entry.written; written under mu
	begun   atomicMoment  // when the last round began; written under mu
	spent   atomicMoment  // see affordsRound
	running atomic.Bool   // whether the last round has not ended
	failing atomic.Bool   // whether the last round has failed
	full    atomic.Bool   // whether there are maxNames names
	seen    session.State // position up to which a replica has the definitions as they are known
	changed session.State // position of the last change of the schema by this program
	wake    chan struct{} // has an element if a round is due
	begin   sync.Once

	wakeForFiles chan struct{}                     // has an element if files are wanted
	filesAgain   atomicMoment                      // the earliest next look-up of files
	stream       atomic.Pointer[tracker.Positions] // for which they were last wanted

	mu         sync.Mutex
	names      map[name]*entry // guarded by mu
	deferred   []string        // guarded by mu; texts of writes that were recorded without tables
	ticked     moment          // guarded by mu; the last result of tickLocked
	roundEnded chan struct{}   // guarded by mu; closed after the running or next round
}

// New returns a catalog that knows no names yet.
func New(set *nodes.Set, cfg Config) *Catalog {
	const small = statementCacheSize / 8
	c := &Catalog{
		cfg: cfg, nodes: set, statements: router.NewCache(statementCacheSize),
		anywhere: router.NewCache(small), blind: router.NewCache(small), hopeful: router.NewCache(small),
		onChange: func(router.Tables) {}, wake: make(chan struct{}, 1), wakeForFiles: make(chan struct{}, 1),
		names: map[name]*entry{}, roundEnded: make(chan struct{}),
	}
	if cfg.Functions != nil {
		c.blind.Use(cfg.Functions.With(0, func(router.Reference) (router.Fact, bool) { return router.Fact{}, false }))
		c.hopeful.Use(cfg.Functions.With(0, func(router.Reference) (router.Fact, bool) { return router.Fact{Exists: true}, true }))
	}
	c.written.set(always)
	c.reclassifyLocked()
	return c
}

// OnChange makes the catalog call f when earlier writes may also have affected the given tables, before it
// trusts its facts again. It must be called before the catalog is used.
func (c *Catalog) OnChange(f func(router.Tables)) { c.onChange = f }

func (c *Catalog) now() moment { return moment(c.nodes.Elapsed()) }

// tickLocked is like now, but never returns a moment twice. So it orders rounds and events, also with a coarse clock.
func (c *Catalog) tickLocked() moment {
	c.ticked = max(c.now(), c.ticked+1)
	return c.ticked
}

// reclassifyLocked makes the caches classify each text again when it is needed.
func (c *Catalog) reclassifyLocked() {
	if c.cfg.Functions == nil {
		return
	}
	c.statements.Use(c.cfg.Functions.WithUses(generation, func(u router.Use) (router.Fact, bool) { return c.fact(name{u.Reference, u.Events, false}) }))
	// A connection with its own search_path may also have temporary objects, so its tables stay unknown.
	c.anywhere.Use(c.cfg.Functions.WithUses(0, func(u router.Use) (router.Fact, bool) { return c.fact(name{u.Reference, u.Events, u.Schema == ""}) }))
}

// fact returns what is known of a name, however old that is.
func (c *Catalog) fact(n name) (fact router.Fact, known bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.names[n]
	if e == nil {
		if len(c.names) >= maxNames {
			return fact, false
		}
		n.Text, n.Schema = strings.Clone(n.Text), strings.Clone(n.Schema) // else the map would keep the whole statement in memory
		e = &entry{name: n}
		c.names[n] = e
		c.full.Store(len(c.names) >= maxNames)
	}
	fact = e.fact
	fact.Source = e
	return fact, e.known
}

// Classify returns the class of sql with the last known facts, however old they are. It starts no look-up. ownPath means
// that the connection may have another search_path than a new one.
func (c *Catalog) Classify(sql string, ownPath bool) *router.Statement {
	if ownPath {
		return c.anywhere.Get(sql)
	}
	return c.statements.Get(sql)
}

// Full reports whether there are so many names in use that new ones are not looked up.
func (c *Catalog) Full() bool { return c.full.Load() }

// Len returns the number of texts whose class is cached.
func (c *Catalog) Len() int { return c.statements.Len() }

// Version changes when prepared statements may have become invalid.
func (c *Catalog) Version() uint64 { return c.version.Load() }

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
// trusted until its next check.
func (c *Catalog) Doubt() {
	if !c.cfg.Tables || c.doubted.get() > c.begun.get() { // no check has begun since the last call
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.doubted.set(c.tickLocked())
}

// SchemaChanged is called after a change of the schema by this program, with its position if that is known.
// All facts count as too old from then on.
func (c *Catalog) SchemaChanged(at session.Token) {
	c.changed.Advance(at)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.version.Add(1)
	now := c.tickLocked()
	c.doubted.set(now)
	c.altered.set(now)
}
