package walarchive

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/heliosdb/helios/wal"
)

// A chain is the sequence of files that a recovery reads to reach a timeline. A segment with a
// switch point belongs to the newer timeline, and follows the history file of that timeline
// (XLogFileReadAnyTLI in xlogrecovery.c).
//
// A position on the chain is the start of a segment, with the timeline of the last history file
// before it.
type chain struct {
	size     wal.SegmentSize
	branches []wal.Switch // the timelines, oldest first; the first begins at 0
}

// A file is one element of a chain.
type file struct {
	name      string
	timeline  wal.Timeline
	at, after wal.Position
}

func (f file) isHistory() bool { return f.at.LSN == f.after.LSN }

// readChain returns the chain of timeline t, from its history file in dir.
func readChain(dir string, t wal.Timeline, size wal.SegmentSize) (chain, error) {
	text, err := os.ReadFile(filepath.Join(dir, t.HistoryFile()))
	if errors.Is(err, fs.ErrNotExist) {
		return chain{size, []wal.Switch{{Timeline: t}}}, nil
	}
	if err != nil {
		return chain{}, err
	}
	history, err := wal.ParseHistory(t, text)
	if err != nil {
		return chain{}, err
	}
	first := wal.Timeline(1) // pg_resetwal can choose another one, which the first line names
	_, _ = fmt.Sscan(string(text), &first)
	return chain{size, append([]wal.Switch{{Timeline: first}}, history...)}, nil
}

// newest returns the last timeline with its switch point.
func (c chain) newest() wal.Switch { return c.branches[len(c.branches)-1] }

func (c chain) index(t wal.Timeline) int {
	return slices.IndexFunc(c.branches, func(b wal.Switch) bool { return b.Timeline == t })
}

// timelineOf returns the timeline of the segment that contains l.
func (c chain) timelineOf(l wal.LSN) wal.Timeline {
	t := c.branches[0].Timeline
	for _, b := range c.branches {
		if b.LSN < c.size.End(l) {
			t = b.Timeline
		}
	}
	return t
}

// before returns the position before the segment that contains l, and before its history files.
func (c chain) before(l wal.LSN) wal.Position {
	start := c.size.Start(l)
	return wal.Position{Timeline: c.timelineOf(max(start, 1) - 1), LSN: start}
}

// clamp returns how much of the chain is archived if another chain is archived up to p. The result
// is zero if the timeline of p is not part of the chain.
func (c chain) clamp(p wal.Position) wal.Position {
	i := c.index(p.Timeline)
	switch {
	case i < 0:
		return wal.Position{}
	case i+1 < len(c.branches):
		p.LSN = min(p.LSN, c.size.Start(c.branches[i+1].LSN))
	}
	return p
}

// files returns the files from a position on the chain on that are finished when the WAL ends at end.
func (c chain) files(from wal.Position, end wal.LSN) []file {
	var all []file
	for at := from; at.LSN <= end; {
		f := file{timeline: c.timelineOf(at.LSN), at: at, after: at}
		switch {
		case f.timeline > at.Timeline:
			f.timeline = c.branches[c.index(at.Timeline)+1].Timeline
			f.name, f.after.Timeline = f.timeline.HistoryFile(), f.timeline
		case c.size.End(at.LSN) > end:
			return all
		default:
			f.name, f.after.LSN = c.size.Name(f.timeline, at.LSN), c.size.End(at.LSN)
		}
		all, at = append(all, f), f.after
	}
	return all
}

// timelineOfName returns the timeline in the name of a file in pg_wal, or 0.
func timelineOfName(name string) wal.Timeline {
	t, err := strconv.ParseUint(name[:min(8, len(name))], 16, 32)
	if err != nil {
		return 0
	}
	return wal.Timeline(t)
}

// isWAL reports whether name is that of a segment or of a history file.
func isWAL(name string) bool {
	base, history := strings.CutSuffix(name, ".history")
	return (len(name) == 24 || (history && len(base) == 8)) && strings.Trim(base, "0123456789ABCDEF") == ""
}

// covers reports whether a node that has archived its timeline up to p has archived the file with
// that name.
func covers(p wal.Position, size wal.SegmentSize, name string) bool {
	if p.Timeline == 0 || timelineOfName(name) != p.Timeline {
		return false
	}
	_, start, err := size.Parse(name)
	return name == p.Timeline.HistoryFile() || (err == nil && start < p.LSN)
}
