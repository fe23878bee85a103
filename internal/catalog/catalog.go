package catalog

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/nodes"
	"github.com/heliosdb/helios/internal/session"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

const (
	// catalogRefresh is the time after which the driver reads the catalog again, because another
	// program may have changed it.
	catalogRefresh = time.Minute
	// catalogPause is the shortest time between two reads of the catalog. Names from many statements
	// are collected meanwhile.
	catalogPause = time.Second
	// catalogShare limits the time that reading the catalog takes to this part of all time.
	catalogShare = 20
	// catalogTimeout is the time limit for reading the catalog once.
	catalogTimeout = 5 * time.Second
	// maxCatalogNames is the maximum number of names of each kind. Others are not looked up.
	maxCatalogNames = 4096
	// maxCatalogSize is the maximum size of all definitions in one answer, in bytes.
	maxCatalogSize = 64 << 20
)

// statementCacheSize is the number of classified statement texts in the cache. Each takes some
// hundred bytes.
const statementCacheSize = 16384

// A Catalog classifies the statements of one cluster. It is safe for concurrent use.
type Catalog struct {
	nodes      *nodes.Set
	log        *slog.Logger
	statements *router.Cache
	version    atomic.Uint64
	wake       chan struct{} // has an element if the catalog is to be read
	seen       session.State // position up to which a replica has the functions as they are known

	mu      sync.Mutex
	current *router.Catalog         // guarded by mu; nil if the DSN allows only replicas or only the primary
	names   map[router.Name]bool    // guarded by mu; names in statements
	counts  map[router.NameKind]int // guarded by mu; number of names of each kind
}

// New returns a catalog that begins with the knowledge in initial. If initial is nil, the database is
// never asked, and only the text decides.
func New(set *nodes.Set, initial *router.Catalog, log *slog.Logger) *Catalog {
	c := &Catalog{
		nodes: set, log: log, statements: router.NewCache(statementCacheSize), wake: make(chan struct{}, 1),
		current: initial, names: map[router.Name]bool{}, counts: map[router.NameKind]int{},
	}
	if initial != nil {
		c.statements.Use(initial)
	}
	return c
}

// Classify returns the class of sql. Names that are not known yet are looked up for later calls.
func (c *Catalog) Classify(sql string) *router.Statement {
	stmt := c.statements.Get(sql)
	if names := stmt.TakeUnknown(); names != nil {
		c.lookUp(names)
	}
	return stmt
}

// ClassifyOnly is like Classify, but looks up no names.
func (c *Catalog) ClassifyOnly(sql string) *router.Statement { return c.statements.Get(sql) }

// Len returns the number of texts whose class is cached.
func (c *Catalog) Len() int { return c.statements.Len() }

// Version changes when prepared statements may have become invalid.
func (c *Catalog) Version() uint64 { return c.version.Load() }

// MinLSN returns the position that a replica must have replayed so that the functions in stmt are those
// that the catalog knows. It is 0 if stmt calls no functions of the application.
func (c *Catalog) MinLSN(view *topology.View, stmt *router.Statement) wal.LSN {
	if !stmt.ByCatalog {
		return 0
	}
	return c.seen.KeptLSN(view)
}

// lookUp adds names of a statement to those that are looked up in the catalog.
func (c *Catalog) lookUp(names []router.Name) {
	c.mu.Lock()
	before := len(c.names)
	for _, name := range names {
		if !c.names[name] && c.counts[name.Kind] < maxCatalogNames {
			name.Text = strings.Clone(name.Text) // else the map would keep the whole statement in memory
			c.names[name] = true
			c.counts[name.Kind]++
		}
	}
	first, more := before == 0 && len(c.names) > 0, len(c.names) > before
	c.mu.Unlock()
	if first {
		c.nodes.Go(c.follow)
	}
	if more {
		c.request()
	}
}

// request causes a read of the catalog.
func (c *Catalog) request() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// SchemaChanged is called after a change of the schema by this program. Until the catalog was read
// again, functions of the application count as writing.
func (c *Catalog) SchemaChanged() {
	c.version.Add(1)
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.names) > 0 {
		c.current = c.current.Doubt()
		c.statements.Use(c.current)
		c.request()
	}
}

// follow reads the catalog when there are new names, when this program has changed the schema,
// and after catalogRefresh.
func (c *Catalog) follow() {
	for pause := catalogPause; ; {
		select {
		case <-c.wake:
		case <-time.After(catalogRefresh):
		case <-c.nodes.Context().Done():
		}
		if wait.For(c.nodes.Context(), pause) != nil {
			return
		}
		begun := time.Now()
		err := c.read()
		pause = max(catalogPause, catalogShare*time.Since(begun))
		if err != nil && !c.nodes.Closed() {
			c.log.Info("catalog not read: functions of the application run on the primary", "error", err)
			pause = catalogRefresh
		}
	}
}

// read asks the primary what the names in statements mean. Without replicas it does nothing.
func (c *Catalog) read() error {
	r := c.nodes.Routes()
	if r.Primary == nil || len(r.Replicas) == 0 {
		return nil
	}
	schema := c.version.Load()
	c.mu.Lock()
	names := make([]router.Name, 0, len(c.names))
	for name := range c.names {
		names = append(names, name)
	}
	inquiry := c.current.Inquire(names)
	c.mu.Unlock()
	ctx, cancel := context.WithTimeoutCause(c.nodes.Context(), catalogTimeout, errCatalogTimeout)
	defer cancel()
	at, err := inquire(ctx, r.Primary, inquiry)
	if err != nil {
		return err
	}
	next := inquiry.Catalog()
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.version.Load() != schema: // this program has changed the schema meanwhile
		c.request()
	case !next.Equal(c.current):
		c.seen.Advance(session.Token{SystemID: r.View.SystemID, Timeline: at.Timeline, LSN: at.LSN})
		c.current = next
		c.statements.Use(next)
	}
	return nil
}

// errCatalogTimeout ends a read of the catalog that takes too long.
var errCatalogTimeout = fmt.Errorf("the catalog was not read within %v", catalogTimeout)
