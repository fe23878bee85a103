package pgwal

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/wal"
)

// restoreLimit is the time limit for all calls of restore_command before a start. A failover may wait for that start.
const restoreLimit = 3 * time.Second

// NewestTimeline returns the timeline that PostgreSQL would choose as the latest if it began its
// search at from. The switch point is set if the timeline is newer than from. The result known is
// false if the archive has not answered in time.
func (w *Dir) NewestTimeline(ctx context.Context, from wal.Timeline) (newest wal.Switch, known bool) {
	ctx, cancel := context.WithTimeout(ctx, restoreLimit)
	defer cancel()
	return w.SearchTimelines(ctx, from)
}

// SearchTimelines is like NewestTimeline, but only ctx limits its time.
func (w *Dir) SearchTimelines(ctx context.Context, from wal.Timeline) (newest wal.Switch, known bool) {
	// The wrapped command would report an archive that does not answer as one without the file.
	command, _ := w.conf.RestoreCommand() // with an error in its configuration, the server will not start
	for newest.Timeline = from; ; {
		next := newest.Timeline + 1
		file, err := w.findHistory(ctx, command, next)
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
func (w *Dir) findHistory(ctx context.Context, command string, t wal.Timeline) ([]byte, error) {
	if command != "" {
		copied := fmt.Sprint(datadir.InsidePrefix, "history", rand.Uint32()) // searches may overlap
		path := filepath.Join(w.Path(), copied)
		defer disk.RemoveFile(path) //nolint:errcheck // it rarely exists
		if w.RunCommand(ctx, command, t.HistoryFile(), copied) == nil {
			return os.ReadFile(path)
		}
	}
	return os.ReadFile(w.historyPath(t))
}

// historyPath returns the path of the history file of t.
func (w *Dir) historyPath(t wal.Timeline) string {
	return filepath.Join(w.data.Path(), "pg_wal", t.HistoryFile())
}

// SkipTimelines makes the promotion of a replica on timeline own choose a number above last, by history
// files for the numbers in between. If skipped is not zero, that timeline branched off own, and gets
// the file that its primary has written. The archive gets this file too: the search for the latest
// timeline ends at the first number without a file.
func (w *Dir) SkipTimelines(own, last wal.Timeline, skipped wal.Switch) error {
	if skipped.Timeline > own {
		parent, err := os.ReadFile(w.historyPath(own))
		if disk.IgnoreGone(err) != nil {
			return w.failed(err)
		}
		if err == nil {
			parent = append(parent, '\n')
		}
		file := fmt.Appendf(parent, "%s\t%s\tno recovery target specified\n", own, skipped.LSN) // writeTimeLineHistory in timeline.c
		status := filepath.Join(w.data.Path(), "pg_wal", "archive_status", skipped.Timeline.HistoryFile())
		err = errors.Join(w.AddHistory(skipped.Timeline, file), disk.IgnoreGone(disk.RemoveFile(status+".done")), w.user.WriteFile(status+".ready", ""))
		if err != nil {
			return w.failed(err)
		}
	}
	for t := own + 1; t <= last; t++ {
		if err := w.AddHistory(t, wal.UnusedHistory(own)); err != nil {
			return w.failed(err)
		}
	}
	return nil
}

// AddHistory writes a history file, unless pg_wal has one for t.
func (w *Dir) AddHistory(t wal.Timeline, file []byte) error {
	if _, err := os.Stat(w.historyPath(t)); !disk.Gone(err) {
		return err
	}
	return w.user.Replace(w.historyPath(t), strings.NewReader(string(file)), 0o600, true)
}
