package walfile

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/heliosdb/helios/wal"
)

// partialSuffix is the suffix of the name of an incomplete segment.
const partialSuffix = ".partial"

// checkSegmentSize returns an error unless n is a valid segment size.
func checkSegmentSize(n int64) error {
	if err := wal.SegmentSize(n).Check(); err != nil { //nolint:gosec // negative values are refused
		return fmt.Errorf("walfile: %w", err)
	}
	return nil
}

// A segmentID identifies a segment file.
type segmentID struct {
	number   uint64 // LSN of its first byte divided by the segment size
	timeline wal.Timeline
	partial  bool
}

// name returns the name of the file (XLogFileName in xlog_internal.h).
func (s segmentID) name(size int64) string {
	name := wal.SegmentSize(size).Name(s.timeline, s.start(size))
	if s.partial {
		name += partialSuffix
	}
	return name
}

// start returns the position of the segment's first byte.
func (s segmentID) start(size int64) wal.LSN { return wal.LSN(s.number * uint64(size)) }

// compareSegments orders by position, then by timeline, then partial files first.
func compareSegments(a, b segmentID) int {
	switch {
	case a.number != b.number:
		return compare(a.number, b.number)
	case a.timeline != b.timeline:
		return compare(uint64(a.timeline), uint64(b.timeline))
	case a.partial == b.partial:
		return 0
	case a.partial:
		return -1
	default:
		return 1
	}
}

func compare(a, b uint64) int {
	if a < b {
		return -1
	}
	return 1
}

// parseSegmentName is the inverse of name. It returns false for the names of other files.
func parseSegmentName(name string, size int64) (segmentID, bool) {
	whole, partial := strings.CutSuffix(name, partialSuffix)
	t, at, err := wal.SegmentSize(size).Parse(whole)
	if err != nil {
		return segmentID{}, false
	}
	return segmentID{number: wal.SegmentSize(size).Number(at), timeline: t, partial: partial}, true
}

// parseHex parses eight hexadecimal digits. strconv alone would also accept a sign.
func parseHex(s string) (uint64, bool) {
	if s[0] == '+' || s[0] == '-' {
		return 0, false
	}
	n, err := strconv.ParseUint(s, 16, 32)
	return n, err == nil
}

// historyName returns the name of the history file of timeline t.
func historyName(t wal.Timeline) string { return t.HistoryFile() }

// isHistoryName reports whether name is that of a timeline history file.
func isHistoryName(name string) bool {
	digits, ok := strings.CutSuffix(name, ".history")
	if !ok || len(digits) != 8 {
		return false
	}
	_, ok = parseHex(digits)
	return ok
}

// TimelinesAt returns the timelines whose segment files may contain a position, newest first. Pass
// them to [Dir.ReadAt]. The parameter now is the newest timeline, and h is its history. The result
// may contain several timelines, because the first segment of a timeline begins with a copy of its
// predecessor's WAL. If h is empty, the newest timeline is the only one. Otherwise the cluster's
// first timeline is assumed to be 1.
func TimelinesAt(h wal.History, now wal.Timeline, at wal.LSN, segmentSize int64) []wal.Timeline {
	end := at - at%wal.LSN(segmentSize) + wal.LSN(segmentSize)
	var found []wal.Timeline
	for _, s := range slices.Backward(h) {
		if s.Timeline > now || s.LSN >= end {
			continue
		}
		found = append(found, s.Timeline)
		if s.LSN <= at {
			return found
		}
	}
	if len(h) == 0 || h[0].Timeline > now {
		return []wal.Timeline{now}
	}
	return append(found, 1)
}
