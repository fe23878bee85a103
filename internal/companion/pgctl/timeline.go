package pgctl

import (
	"context"
	"slices"

	"github.com/heliosdb/helios/internal/companion/pgconf"
	"github.com/heliosdb/helios/wal"
)

// A replica with recovery_target_timeline = latest follows the highest timeline whose history file
// is in pg_wal or in the archive (findNewestTimeLine in timeline.c). That may be the timeline of a
// restored backup that has written to the same archive. The replica then replays WAL that the cluster
// never wrote, or does not start. So each start looks for such a timeline first, and names the right
// one if there is one.

// AvoidForeignTimelines chooses the timeline that a stopped replica follows after its next start. The
// parameter cluster is the cluster's timeline and where that began. The replica follows it if its
// WAL is part of it, and stays on its own timeline otherwise.
func (i *Instance) AvoidForeignTimelines(ctx context.Context, cluster wal.Switch) error {
	c, err := i.ControlData(ctx)
	if err != nil {
		return err
	}
	target := "latest"
	if newest, known := i.pgWAL.NewestTimeline(ctx, c.Reached()); !known || newest.Timeline > c.Reached() {
		end, err := i.ends.find(ctx, c)
		if err != nil {
			return i.failed(err)
		}
		mayFollow := newest == cluster && end.LSN <= cluster.LSN
		wouldGoAstray := newest.Timeline > end.Timeline && !mayFollow
		if !known || wouldGoAstray {
			target = end.Timeline.String()
		}
	}
	return i.conf.Configure(map[string]string{pgconf.TimelineSetting: target})
}

// aimAtTarget is like AvoidForeignTimelines, for data that is part of the history of opt.Target.
func (i *Instance) aimAtTarget(ctx context.Context, opt RejoinOptions) error {
	c, err := i.ControlData(ctx)
	if err != nil {
		return err
	}
	newest, known := i.pgWAL.NewestTimeline(ctx, c.Reached())
	leadsToTarget := newest.Timeline == c.Reached() || slices.Contains(opt.History, newest)
	if known && newest.Timeline < opt.Target && leadsToTarget {
		newest, known = i.pgWAL.NewestTimeline(ctx, opt.Target) // the replica gets there by streaming
	}
	if opt.Target == 0 || (known && newest.Timeline == opt.Target) {
		return i.conf.Configure(map[string]string{pgconf.TimelineSetting: "latest"})
	}
	if opt.HistoryFile != nil { // PostgreSQL refuses a target without one
		if err := i.pgWAL.AddHistory(opt.Target, opt.HistoryFile); err != nil {
			return i.failed(err)
		}
	}
	return i.conf.Configure(map[string]string{pgconf.TimelineSetting: opt.Target.String()})
}
