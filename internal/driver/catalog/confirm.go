package catalog

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/heliosdb/helios/internal/tracker"
	"github.com/heliosdb/helios/wal"
)

// This file lets a replica confirm facts instead of the primary, and a tracker of tables instead of the replica. The query for objects
// takes a server milliseconds, for each instance.

// A replicaCheck is a round in which a replica has confirmed an entry. One on the primary does not count, because the
// primary hides a commit while it waits for its standbys.
type replicaCheck struct {
	stream *tracker.Positions // began before the round; nil if there was none
	at     wal.Position       // the replica had replayed this
	path   string             // the schemas in which the primary has looked for names
	begun  moment
}

// covers reports whether c has seen all that the later check must see. Some settings are not in the WAL, such as the libraries
// that a server loads. So a check counts only for keptFor.
func (c *replicaCheck) covers(later *replicaCheck) bool {
	sameSource := c.stream == later.stream && c.at.Timeline == later.at.Timeline && c.path == later.path
	return sameSource && c.at.LSN >= later.at.LSN && later.begun-c.begun < keptFor
}

// askOthers reports whether a tracker or a replica confirms the entries of a round, for the position in f.link. They
// get the time limit to reach it.
func (f *follower) askOthers(ctx context.Context, due *round, limit time.Duration) bool {
	// The replica compares the objects, which a round for other names may have replaced since an entry got its fact.
	if f.link.at.LSN == 0 || slices.ContainsFunc(due.entries, func(e *entry) bool { return e.confirmed.get() < f.changedAt }) {
		return false
	}
	until := time.Now().Add(limit)
	check := replicaCheck{stream: f.stream.Load(), at: f.link.at, path: f.link.path, begun: due.begun}
	if f.trackerReaches(ctx, check.stream, limit) {
		check.at.LSN = min(check.at.LSN, check.stream.Floor()) // no DDL has followed
		if !slices.ContainsFunc(due.entries, func(e *entry) bool { return !e.replicaCheck.covers(&check) }) {
			return true
		}
	}
	if f.replica.ready() == nil || !f.replica.reaches(ctx, check.at.LSN, until) {
		return false
	}
	keys := slices.DeleteFunc(slices.Collect(maps.Keys(due.keys())), key.isBuiltIn)
	if !f.replica.confirms(ctx, check.at, keys, f.objects) {
		return false
	}
	for _, e := range due.entries {
		e.replicaCheck = check
	}
	return true
}

// trackerReaches waits until a stream has the position in f.link. stream may be nil.
func (f *follower) trackerReaches(ctx context.Context, stream *tracker.Positions, limit time.Duration) bool {
	at := f.link.at
	limit += 2 * time.Millisecond // about the time of the query for objects, which the wait may save
	return stream != nil && stream.IsFor(f.nodes.View().SystemID, at.Timeline, f.nodes.DatabaseOID()) && stream.Reaches(ctx, at.LSN, limit)
}
