package catalog

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/heliosdb/helios/internal/tracker"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/wal"
)

// This file finds the files that a read depends on, for a tracker of tables. Unlike facts, they are not trusted for a time,
// but up to a position: they hold as long as the tracker has seen no DDL after it. They are looked up on a replica, because the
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
	if stmt.Footprint.Reads.Generation == 0 || stmt.HasUnknown() {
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

const (
	// filesLimit is the time limit of a look-up. Checks of facts wait for it.
	filesLimit = 2 * replicaLimit
	// Look-ups take at most a part of the time, also if DDL never pauses.
	filesPause, filesPauseFactor = 10 * time.Millisecond, 10
)

// findFiles looks up the files of the names for which they are wanted.
func (f *follower) findFiles() {
	begun := f.now()
	defer func() { f.filesAgain.set(f.now() + max(filesPause, filesPauseFactor*(f.now()-begun))) }()
	if f.replica.ready() == nil {
		return
	}
	f.mu.Lock()
	wanted := slices.DeleteFunc(slices.Collect(maps.Values(f.names)), func(e *entry) bool { return !e.filesWanted.Swap(false) })
	f.mu.Unlock()
	ctx, cancel := context.WithTimeoutCause(f.nodes.Context(), filesLimit, errTimeout)
	defer cancel()
	stream := f.stream.Load()
	for i, files := range f.walkOnReplica(ctx, wanted) {
		files.stream, files.ended = stream, f.now()
		wanted[i].files.Store(files)
	}
}

// walkOnReplica returns the files for each entry, or nil. It relies on no object that was read before.
func (f *follower) walkOnReplica(ctx context.Context, entries []*entry) []*nameFiles {
	at := wal.Position{Timeline: f.nodes.View().Timeline, LSN: 1<<64 - 1}
	g := graph{objects: map[key]*object{}, fetched: map[key]bool{}, functions: f.cfg.Functions, harmless: f.cfg.Harmless, needed: map[key]bool{}}
	for g.missing = (&round{entries: entries}).keys(); len(g.missing) > 0; {
		keys := slices.Collect(maps.Keys(g.missing))
		objects, position, ok := f.replica.read(ctx, at.Timeline, keys, nil)
		if !ok {
			return nil
		}
		at.LSN, g.missing = min(at.LSN, position), map[key]bool{}
		for i, k := range keys {
			g.objects[k], g.fetched[k] = cmp.Or(objects[i], &object{}), true
		}
		for _, e := range entries {
			g.walk(e.name, 0)
		}
	}
	var found []*nameFiles
	for _, e := range entries {
		w := g.walk(e.name, 0)
		found = append(found, &nameFiles{buckets: slices.Sorted(maps.Keys(w.buckets)), tables: w.buckets, all: w.readsAll || w.untracked || w.class != e.fact.Class, at: at})
	}
	return found
}
