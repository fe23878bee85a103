package catalog

import (
	"github.com/heliosdb/helios/internal/tracker"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/wal"
)

// This file has the files that a read depends on, for a tracker of tables. Unlike facts, they are not trusted for a time,
// but up to a position: they hold as long as the tracker has seen no DDL after it. file_search.go looks them up on a replica, because the
// primary hides a commit while it waits for its standbys.

// nameFiles are the files of all tables that a query reads through one name. It is immutable.
type nameFiles struct {
	buckets []tracker.Bucket
	tables  map[tracker.Bucket]string // the names for LastWritten
	all     bool                      // whether the name may depend on more than these
	at      wal.Position              // the look-up has seen all commits up to here
	stream  *tracker.Positions        // began before the look-up; another stream may have another history with the same positions
	ended   moment                    // of the look-up
}

// LastCommit returns a position that covers all commits that the tracker has decoded and that can affect stmt. The result is
// false if that is not known. Missing files are then looked up in the background.
//
// begun is the value of nodes.Set.Elapsed before the position query whose answer the tracker has reached. A later
// look-up may have seen a new file that the tracker does not know yet.
func (c *Catalog) LastCommit(stmt *router.Statement, of *tracker.Positions, begun int64) (last wal.LSN, known bool) {
	if stmt.Footprint.Reads.Generation == 0 || stmt.HasUnknown() || stmt.Verb == "EXPLAIN" { // the tracker leaves out ANALYZE
		return 0, false
	}
	floor := of.Floor()
	last, known = floor, true
	for _, source := range stmt.Sources() {
		e := entryOf(source)
		f := e.files.Load()
		if !f.holdFor(of, floor) {
			c.wantFiles(e, of)
			known = false
			continue
		}
		known = known && !f.all && f.ended < moment(begun)
		for _, bucket := range f.buckets {
			last = max(last, of.Last(bucket))
		}
	}
	return last, known
}

// holdFor reports whether the files are those at the floor of a stream. f may be nil.
func (f *nameFiles) holdFor(stream *tracker.Positions, floor wal.LSN) bool {
	if f == nil || f.stream != stream {
		return false
	}
	return f.at.Timeline == stream.Timeline && f.at.LSN >= floor
}

func (c *Catalog) wantFiles(e *entry, of *tracker.Positions) {
	if c.stream.Load() != of {
		c.stream.Store(of)
	}
	if !e.filesWanted.Load() {
		e.filesWanted.Store(true)
	}
	if len(c.wakeForFiles) == 0 && c.now() >= c.filesAgain.get() {
		c.request(c.wakeForFiles)
	}
}
