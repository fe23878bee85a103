package catalog

import (
	"context"
	"slices"
	"time"

	"github.com/heliosdb/helios/internal/tracker"
	"github.com/heliosdb/helios/wal"
)

// This file lets a tracker of tables confirm facts. The query for objects takes a replica milliseconds, for each instance.

// A replicaCheck is the last round in which a replica has confirmed an entry. One on the primary does not count, because the
// primary hides a commit while it waits for its standbys.
type replicaCheck struct {
	stream *tracker.Positions // began before the round; nil if there was none
	at     wal.Position       // the replica had replayed this
	path   string             // the schemas in which the primary has looked for names
	begun  moment
}

// askTracker reports whether a tracker shows that no DDL lies between the last checks of the entries and the position in f.link.
// Settings are not in the WAL, such as the libraries that a server loads. So a check counts only for keptFor.
func (f *follower) askTracker(ctx context.Context, due *round, patience time.Duration) bool {
	stream, at := f.stream.Load(), f.link.at
	isOutdated := func(e *entry) bool {
		c := &e.replicaCheck
		sameSource := c.stream == stream && c.at.Timeline == at.Timeline && c.path == f.link.path
		return !sameSource || c.at.LSN < stream.Floor() || due.begun-c.begun > keptFor
	}
	usable := stream != nil && stream.IsFor(f.nodes.View().SystemID, at.Timeline, f.nodes.DatabaseOID())
	if !usable || slices.ContainsFunc(due.entries, isOutdated) {
		return false
	}
	return stream.Reaches(ctx, at.LSN, patience) && !slices.ContainsFunc(due.entries, isOutdated)
}
