package catalog

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/heliosdb/helios/internal/driver/fresh"
	"github.com/heliosdb/helios/internal/tracker"
	"github.com/heliosdb/helios/wal"
)

// A fileSearch looks up the files of some names on a replica. It relies on no object that was read before. It takes one short
// query at a time, so that it holds up no check of facts, and no search for other names.
type fileSearch struct {
	entries []*entry // nil while no search runs
	stream  *tracker.Positions
	graph   graph
	missing []key
	at      wal.Position // all answers have seen the commits up to here

	spent     time.Duration // in the queries of the last search
	notBefore moment        // the earliest next search
}

const (
	// Names with more objects than this, such as tables with many partitions, have a search of their own.
	fewObjects = 50
	// Searches take at most a part of the time, also if DDL never pauses.
	filesPause, filesPauseFactor = 10 * time.Millisecond, 10
)

// findFiles takes one step of a search. The names with few objects come first.
func (f *follower) findFiles() {
	small, large := &f.searches[0], &f.searches[1]
	stream := f.stream.Load()
	f.beginSearch(small, stream, func(e *entry) bool { return len(e.keys) <= fewObjects })
	f.beginSearch(large, stream, func(e *entry) bool { return len(e.keys) > fewObjects })
	if small.entries != nil {
		f.continueSearch(small)
	} else if large.entries != nil {
		f.continueSearch(large)
	}
	if small.entries != nil || large.entries != nil {
		f.request(f.wakeForFiles)
	}
	f.filesAgain.set(max(small.notBefore, f.now()+filesPause))
}

// beginSearch gives s the names whose files are wanted, unless it runs or rests.
func (f *follower) beginSearch(s *fileSearch, stream *tracker.Positions, takes func(*entry) bool) {
	if s.entries != nil || f.now() < s.notBefore {
		return
	}
	var wanted []*entry
	f.mu.Lock()
	for _, e := range f.names {
		if e.filesWanted.Load() && takes(e) {
			wanted = append(wanted, e)
		}
	}
	f.mu.Unlock()
	if wanted == nil || !f.replica.readyWith(stream.Floor()) {
		return
	}
	s.entries = wanted
	s.stream, s.spent = stream, 0
	s.at = wal.Position{Timeline: f.nodes.View().Timeline, LSN: math.MaxUint64}
	s.graph = graph{objects: map[key]*object{}, fetched: map[key]bool{}, functions: f.cfg.Functions, harmless: f.cfg.Harmless, needed: map[key]bool{}}
	s.missing = slices.Collect(maps.Keys((&round{entries: s.entries}).keys()))
}

// continueSearch sends the next query of s. After the last one, the entries get their files.
func (f *follower) continueSearch(s *fileSearch) {
	begun, keys := f.now(), s.missing[:min(len(s.missing), keysPerQuery)]
	objects, result := f.replica.read(f.nodes.Context(), fresh.AnyPosition(s.at.Timeline), keys, nil)
	if result.Fresh() {
		s.take(keys, objects, result.ReplayLSN())
	}
	s.spent += f.now() - begun
	if result.Fresh() && len(s.missing) > 0 {
		return
	}
	if result.Fresh() {
		s.publish(f.now())
	}
	*s = fileSearch{notBefore: f.now() + filesPauseFactor*s.spent}
}

// take adds the answer for the first missing keys. After the last of them, it finds the objects to which they lead.
func (s *fileSearch) take(keys []key, objects []*object, position wal.LSN) {
	g := &s.graph
	for i, k := range keys {
		g.objects[k], g.fetched[k] = cmp.Or(objects[i], &object{}), true
	}
	s.at.LSN, s.missing = min(s.at.LSN, position), s.missing[len(keys):]
	if len(s.missing) > 0 {
		return
	}
	g.missing = map[key]bool{}
	for _, e := range s.entries {
		g.walk(e.name, 0)
	}
	s.missing = slices.Collect(maps.Keys(g.missing))
}

func (s *fileSearch) publish(now moment) {
	for _, e := range s.entries {
		w := s.graph.walk(e.name, 0)
		e.files.Store(&nameFiles{
			buckets: slices.Sorted(maps.Keys(w.buckets)), tables: w.buckets, all: w.readsAll || w.untracked || w.class != e.fact.Class,
			at: s.at, stream: s.stream, ended: now,
		})
		e.filesWanted.Store(false)
	}
}
