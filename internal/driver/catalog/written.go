package catalog

import (
	"context"

	"github.com/heliosdb/helios/router"
)

// A write does not wait for a check. It is recorded for the tables that were last known, and its names are marked as
// written. A read relies on such records only while these names have a recent check. If the check finds a change,
// onChange makes all earlier writes count for all tables.

// Wrote is called after the commit of a statement whose tables were recorded. It returns false if these tables are known
// to have been wrong.
func (c *Catalog) Wrote(stmt *router.Statement) bool {
	for _, source := range stmt.Sources() {
		e := entryOf(source)
		if !e.written.Load() {
			c.markWritten(e)
		}
		if e.checked.get() == never {
			return false
		}
	}
	return true
}

func (c *Catalog) markWritten(e *entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.names[e.name] == e {
		c.written.set(min(c.written.get(), e.confirmed.get()))
		e.written.Store(true) // last, because other writes then rely on c.written
	}
}

// Trusts reports whether the tables that stmt reads are known, and were right less than a second ago. The same must
// hold for the tables of the recorded writes.
func (c *Catalog) Trusts(stmt *router.Statement) bool {
	return c.cfg.Tables && stmt.Footprint.Reads.Generation != 0 && c.trusts(min(oldest(stmt, confirmed), c.written.get()))
}

// TrustsWrites is like Trusts, for a read of another catalog.
func (c *Catalog) TrustsWrites() bool { return c.trusts(c.written.get()) }

func (c *Catalog) trusts(confirmed moment) bool {
	return confirmed == always || (confirmed > c.doubted.get() && c.now()-confirmed < trustedFor)
}

// WritesAreDue reports whether a read that relies on the tables of the recorded writes should call CheckWrites.
func (c *Catalog) WritesAreDue() bool {
	at := c.written.get()
	return at != always && c.isDue(at, c.now())
}

// CheckWrites has the names of the recorded writes checked. It waits a short time if their last check is too old.
func (c *Catalog) CheckWrites(ctx context.Context) {
	if primaryIn(c.nodes.Routes()) == nil {
		return
	}
	ctx, cancel := c.withRoutes(ctx)
	defer cancel()
	limit := c.now() - trustedFor
	if c.written.get() > limit {
		if !c.running.Load() {
			c.request()
		}
		return
	}
	c.await(ctx, min(patience, c.cfg.Timeout), func() bool {
		done := c.written.get() > limit
		if !done {
			c.request()
		}
		return done
	})
}

// HasUncheckedWrites reports whether some write was recorded after the last check of its names.
func (c *Catalog) HasUncheckedWrites() bool { return c.written.get() != always }
