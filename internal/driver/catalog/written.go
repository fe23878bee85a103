package catalog

import (
	"context"
	"slices"

	"github.com/heliosdb/helios/router"
)

// A write does not wait for a check. It is recorded for the tables that were last known, and its names are marked as
// written. A read relies on such records only while these names have a recent check. If the check finds a change,
// onChange makes all earlier writes count for all tables. A write with new names gets its tables after their look-up.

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

// CanDefer reports whether a write with unknown names may be recorded without tables, and then passed to Defer.
func (c *Catalog) CanDefer(stmt *router.Statement) bool {
	looksUp := c.cfg.Tables && len(c.nodes.Routes().Replicas) > 0 && !c.failing.Load() && !c.Full()
	ownPath := func(source any) bool { return entryOf(source).name.anywhere }
	return looksUp && stmt.Is(router.ChangesRows) && len(stmt.Sources()) > 0 && !slices.ContainsFunc(stmt.Sources(), ownPath)
}

// Defer makes the next round pass the tables of a recorded write to onChange. Until then, no tables are trusted.
func (c *Catalog) Defer(stmt *router.Statement) {
	c.mu.Lock()
	if !slices.Contains(c.deferred, stmt.SQL) {
		c.deferred = append(c.deferred, stmt.SQL)
	}
	c.written.set(never)
	c.mu.Unlock()
	c.want(stmt)
	c.request(c.wake) // also if the names are in the running round
}

// settleDeferred is called by the follower before the end of a round. A write whose names are still unknown counts for all tables.
func (c *Catalog) settleDeferred() {
	c.mu.Lock()
	texts := c.deferred
	c.deferred = nil
	c.mu.Unlock()
	for _, sql := range texts {
		stmt := c.Classify(sql, false)
		tables := stmt.Footprint.Writes
		if stmt.HasUnknown() && len(c.wake) > 0 && !c.failing.Load() && !c.Full() { // the next round has its names
			c.Defer(stmt)
			continue
		}
		if tables.Generation == 0 {
			c.Doubt()
		}
		if stmt.Footprint.Reveals || !c.Wrote(stmt) {
			tables = router.Tables{}
		}
		c.onChange(tables)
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
			c.request(c.wake)
		}
		return
	}
	c.await(ctx, min(optionalCheckTimeout, c.cfg.Timeout), func() bool {
		done := c.written.get() > limit
		if !done {
			c.request(c.wake)
		}
		return done
	})
}

// HasUncheckedWrites reports whether some write was recorded after the last check of its names.
func (c *Catalog) HasUncheckedWrites() bool { return c.written.get() != always }
