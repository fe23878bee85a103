package relay

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/wal"
)

// A span is the part of a branch's WAL that one timeline has written.
type span struct {
	timeline   wal.Timeline
	begin, end wal.LSN // end is noEnd for the current timeline
}

const noEnd = ^wal.LSN(0)

// A branch is the history of the relay's WAL: the current timeline and its ancestors. It
// also has the identity of the source. It is immutable.
type branch struct {
	identity replication.Identity // identity of the source at the last connection; its Timeline is the current timeline of the branch
	spans    []span               // oldest first
	// files has the history files of the timelines.
	files map[wal.Timeline][]byte
	// generation increases when the relay discards its WAL and starts over on another branch.
	// Sessions that began before must end.
	generation int
}

// newBranch returns the branch of a server on identity.Timeline. file is the history file
// of that timeline, empty for the first one.
func newBranch(identity replication.Identity, file []byte) (*branch, error) {
	b := &branch{identity: identity, files: map[wal.Timeline][]byte{}}
	if err := b.read(identity.Timeline, file); err != nil {
		return nil, err
	}
	return b, nil
}

// read sets the current timeline to t, whose history file is file.
func (b *branch) read(t wal.Timeline, file []byte) error {
	history, err := wal.ParseHistory(t, file)
	if err != nil {
		return fmt.Errorf("relay: %w", err)
	}
	b.identity.Timeline = t
	b.spans = []span{{timeline: t, end: noEnd}}
	if len(history) > 0 {
		b.spans = []span{{timeline: firstTimeline(file), end: history[0].LSN}}
		for i, s := range history {
			end := noEnd
			if i+1 < len(history) {
				end = history[i+1].LSN
			}
			b.spans = append(b.spans, span{timeline: s.Timeline, begin: s.LSN, end: end})
		}
	}
	if len(file) > 0 {
		b.files = maps.Clone(b.files)
		b.files[t] = file
	}
	return nil
}

// firstTimeline returns the timeline in the first line of a history file that ParseHistory
// has accepted.
func firstTimeline(file []byte) wal.Timeline {
	for line := range bytes.Lines(file) {
		fields := strings.Fields(string(line))
		if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		n, err := strconv.ParseUint(fields[0], 10, 32)
		if err != nil {
			panic(fmt.Sprintf("relay: first line %q of a history that ParseHistory has accepted", line))
		}
		return wal.Timeline(n)
	}
	return 0
}

// start returns where a relay without WAL begins: at the start of the segment that the
// source is writing, because standbys begin at the start of a segment.
func (b *branch) start() wal.LSN {
	return max(b.identity.Flush&^wal.LSN(b.identity.SegmentSize-1), wal.LSN(b.identity.SegmentSize))
}

// timeline returns the current timeline.
func (b *branch) timeline() wal.Timeline { return b.identity.Timeline }

// span returns the span of timeline t, and false if t is not part of the branch.
func (b *branch) span(t wal.Timeline) (span, bool) {
	for _, s := range b.spans {
		if s.timeline == t {
			return s, true
		}
	}
	return span{}, false
}

// history returns the history file of timeline t. A promotion skips the numbers that the archive
// already has, and the source has no file for them. Standbys need one all the same.
func (b *branch) history(t wal.Timeline) ([]byte, bool) {
	for i, s := range b.spans[:len(b.spans)-1] {
		if s.timeline < t && t < b.spans[i+1].timeline {
			return wal.UnusedHistory(s.timeline), true
		}
	}
	file, ok := b.files[t]
	return file, ok
}

// after returns the timeline that follows t and where that timeline begins. It returns zero if t
// is the current timeline.
func (b *branch) after(t wal.Timeline) wal.Position {
	for i, s := range b.spans[:len(b.spans)-1] {
		if s.timeline == t {
			return wal.Position{Timeline: b.spans[i+1].timeline, LSN: s.end}
		}
	}
	return wal.Position{}
}

// owners returns the timelines whose segment files may contain the byte at the given position,
// newest first.
func (b *branch) owners(at wal.LSN) []wal.Timeline {
	var of []wal.Timeline
	for _, s := range slices.Backward(b.spans) {
		// The first segment of a timeline begins with a copy of the previous timeline's
		// WAL.
		if s.begin&^wal.LSN(b.identity.SegmentSize-1) <= at {
			of = append(of, s.timeline)
		}
		if s.begin <= at {
			break
		}
	}
	return of
}

// fork returns the position up to which two branches have the same history.
func (b *branch) fork(o *branch) wal.LSN {
	common := wal.LSN(0)
	for i := range min(len(b.spans), len(o.spans)) {
		x, y := b.spans[i], o.spans[i]
		if x.timeline != y.timeline || x.begin != y.begin {
			break
		}
		common = min(x.end, y.end)
	}
	return common
}
