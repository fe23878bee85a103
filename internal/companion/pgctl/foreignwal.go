package pgctl

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/wal"
)

// moveForeignFiles moves foreign files out of pg_wal. These are files of timelines that are not
// part of the target's history.
//
// A promotion that a crash interrupts leaves a copy of a segment, and possibly a history file. If a
// new primary is replaced before it is ready, the standbys that followed it have such files too.
//
// The cluster may later begin another timeline with the same ID. A replica would then take the old
// files for files of the new timeline. It could not follow the new timeline, or would not find its
// own checkpoint (findNewestTimeLine in timeline.c, XLogFileReadAnyTLI in xlogrecovery.c).
func (rw *rewinder) moveForeignFiles(opt RejoinOptions, was LocalData) error {
	names, err := rw.reader.foreignFiles(opt, was)
	if err != nil || len(names) == 0 {
		return err
	}
	return rw.data.SetWALAside(names)
}

// foreignFiles returns the names of the foreign files in pg_wal: first segments, then history files.
// A file is foreign if the target's history does not contain the ID of its timeline, or if its
// timeline began at another position than the one in the history.
//
// A segment is also foreign if its timeline is newer than the server's data and has no history file.
// Such a segment is from an interrupted promotion: a promotion first copies a segment, then writes
// the history file, and then new WAL.
func (w walReader) foreignFiles(opt RejoinOptions, was LocalData) ([]string, error) {
	entries, err := os.ReadDir(filepath.Join(w.dir, "pg_wal"))
	if err != nil {
		return nil, err
	}
	path := branches(opt.Target, opt.History)
	// The ID of the first timeline may be unknown: the history does not contain it, and the first
	// timeline has no history file. So use the highest possible ID, the one before the second
	// timeline's.
	first := path[0].timeline
	if len(path) > 1 {
		first = path[1].timeline - 1
	}
	ours := map[wal.Timeline]bool{}
	for _, b := range path {
		ours[b.timeline] = true
	}
	told := map[wal.Timeline]bool{}
	var segments, histories []string
	for _, e := range entries {
		t, ok := timelineOfHistory(e.Name())
		if !ok || (t <= first && len(path) == 1) {
			continue
		}
		told[t] = true
		h, err := w.readHistory(t)
		if _, unread := errors.AsType[*fs.PathError](err); unread {
			return nil, err
		}
		if !ours[t] || err != nil || !isPrefix(branches(t, h), path) {
			ours[t] = false
			histories = append(histories, e.Name())
		}
	}
	for _, e := range entries {
		n, err := strconv.ParseUint(e.Name()[:min(8, len(e.Name()))], 16, 32)
		t := wal.Timeline(n)
		isSegment := len(e.Name()) >= 24 && err == nil && datadir.WALName.MatchString(e.Name())
		known := t > first || told[t]
		ofInterruptedPromotion := t > was.Position.Timeline && !told[t]
		isForeign := !ours[t] || ofInterruptedPromotion
		if isSegment && known && isForeign {
			segments = append(segments, e.Name())
		}
	}
	return append(segments, histories...), nil
}

// isPrefix reports whether the branches in mine are the first branches in path.
func isPrefix(mine, path []branch) bool {
	return len(mine) <= len(path) && slices.EqualFunc(mine, path[:len(mine)], func(a, b branch) bool {
		return a.timeline == b.timeline && a.begin == b.begin
	})
}
