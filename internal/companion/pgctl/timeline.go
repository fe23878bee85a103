package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/heliosdb/helios/wal"
)

// timelineSetting says which timeline a replica follows.
const timelineSetting = "recovery_target_timeline"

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
	if newest, known := i.newestTimeline(ctx, c.Reached()); !known || newest.Timeline > c.Reached() {
		end, err := i.walEnd(ctx, c)
		if err != nil {
			return i.failed(err)
		}
		if !known || (newest.Timeline > end.Timeline && (newest != cluster || end.LSN > cluster.LSN)) {
			target = end.Timeline.String()
		}
	}
	return i.Configure(map[string]string{timelineSetting: target})
}

// aimAtTarget is like AvoidForeignTimelines, for data that is part of the history of opt.Target.
func (i *Instance) aimAtTarget(ctx context.Context, opt RejoinOptions) error {
	c, err := i.ControlData(ctx)
	if err != nil {
		return err
	}
	newest, known := i.newestTimeline(ctx, c.Reached())
	if known && newest.Timeline < opt.Target && (newest.Timeline == c.Reached() || slices.Contains(opt.History, newest)) {
		newest, known = i.newestTimeline(ctx, opt.Target) // the replica gets there by streaming
	}
	if opt.Target == 0 || (known && newest.Timeline == opt.Target) {
		return i.Configure(map[string]string{timelineSetting: "latest"})
	}
	if opt.HistoryFile != nil { // PostgreSQL refuses a target without one
		if err := i.addHistory(opt.Target, opt.HistoryFile); err != nil {
			return i.failed(err)
		}
	}
	return i.Configure(map[string]string{timelineSetting: opt.Target.String()})
}

// PinnedTimeline returns the timeline that the replica does not leave until it is started again; 0 if
// it follows every new one.
func (i *Instance) PinnedTimeline() wal.Timeline {
	settings, _ := i.Settings()                                  // without settings there is no such timeline
	t, _ := strconv.ParseUint(settings[timelineSetting], 10, 32) // 0 for "latest"
	return wal.Timeline(t)
}

// restoreLimit is the time limit for all calls of restore_command before a start.
const restoreLimit = 10 * time.Second

// newestTimeline returns the timeline that PostgreSQL would choose as the latest if it began its
// search at from. The switch point is set if the timeline is newer than from. The result known is
// false if the archive has not answered in time.
func (i *Instance) newestTimeline(ctx context.Context, from wal.Timeline) (newest wal.Switch, known bool) {
	ctx, cancel := context.WithTimeout(ctx, restoreLimit)
	defer cancel()
	command, _ := i.configured(ctx, "restore_command") // with an error in its configuration, the server will not start
	for newest.Timeline = from; ; {
		next := newest.Timeline + 1
		file, err := i.findHistory(ctx, command, next)
		if err != nil {
			return newest, ctx.Err() == nil
		}
		h, _ := wal.ParseHistory(next, file) // an invalid file counts as foreign
		began, _ := h.Begin(next)
		newest = wal.Switch{Timeline: next, LSN: began}
	}
}

// findHistory returns a history file from the archive, or else from pg_wal, as RestoreArchivedFile in
// xlogarchive.c does.
func (i *Instance) findHistory(ctx context.Context, command string, t wal.Timeline) ([]byte, error) {
	if command != "" {
		const copied = "RECOVERYHISTORY" // PostgreSQL's own name for this copy
		path := filepath.Join(i.WALDir(), copied)
		os.Remove(path)       //nolint:errcheck // it rarely exists
		defer os.Remove(path) //nolint:errcheck // PostgreSQL removes it too
		if i.runWALCommand(ctx, command, t.HistoryFile(), copied) == nil {
			return os.ReadFile(path)
		}
	}
	return os.ReadFile(i.historyPath(t))
}

func (i *Instance) historyPath(t wal.Timeline) string {
	return filepath.Join(i.cfg.Dir, "pg_wal", t.HistoryFile())
}

// SkipTimelines makes the promotion of a replica on timeline own choose a number above last, by history
// files for the numbers in between. If skipped is not zero, that timeline branched off own, and gets
// the file that its primary has written. The archive gets this file too: the search for the latest
// timeline ends at the first number without a file.
func (i *Instance) SkipTimelines(own, last wal.Timeline, skipped wal.Switch) error {
	if skipped.Timeline > own {
		parent, err := os.ReadFile(i.historyPath(own))
		if ignoreGone(err) != nil {
			return i.failed(err)
		}
		if err == nil {
			parent = append(parent, '\n')
		}
		file := fmt.Appendf(parent, "%s\t%s\tno recovery target specified\n", own, skipped.LSN) // writeTimeLineHistory in timeline.c
		status := filepath.Join(i.cfg.Dir, "pg_wal", "archive_status", skipped.Timeline.HistoryFile())
		err = errors.Join(i.addHistory(skipped.Timeline, file), ignoreGone(os.Remove(status+".done")), i.user.WriteFile(status+".ready", ""))
		if err != nil {
			return i.failed(err)
		}
	}
	for t := own + 1; t <= last; t++ {
		if err := i.addHistory(t, wal.UnusedHistory(own)); err != nil {
			return i.failed(err)
		}
	}
	return nil
}

// addHistory writes a history file, unless pg_wal has one for t.
func (i *Instance) addHistory(t wal.Timeline, file []byte) error {
	if _, err := os.Stat(i.historyPath(t)); !gone(err) {
		return err
	}
	return i.user.Replace(i.historyPath(t), strings.NewReader(string(file)), 0o600, true)
}
