package walarchive

import (
	"cmp"
	"slices"
	"strings"

	"github.com/heliosdb/helios/wal"
)

// spans are names of files, or ranges as FIRST-LAST. The names of a chain ascend.
type spans []string

// spanLimit is the number of spans that a report lists.
const spanLimit = 16

func span(first, last string) string {
	if first == last {
		return first
	}
	return first + "-" + last
}

func endsOf(span string) (first, last string) {
	first, last, _ = strings.Cut(span, "-")
	return first, cmp.Or(last, first)
}

// have reports whether one of the spans contains a file, or a whole span.
func (s spans) have(part string) bool {
	from, to := endsOf(part)
	return slices.ContainsFunc(s, func(span string) bool {
		first, last := endsOf(span)
		return first <= from && to <= last
	})
}

// with adds a segment. It drops the oldest span if there are too many.
func (s spans) with(f file) spans {
	size := wal.SegmentSize(f.after.LSN - f.at.LSN)
	if n := len(s); n > 0 {
		first, last := endsOf(s[n-1])
		if t, start, err := size.Parse(last); err == nil && t == f.timeline && size.End(start) == f.at.LSN {
			return append(s[:n-1:n-1], span(first, f.name))
		}
	}
	return append(s[max(0, len(s)+1-spanLimit):], f.name)
}

// spansOf returns the spans of segments in ascending order.
func spansOf(segments []file) (s spans) {
	for _, f := range segments {
		s = s.with(f)
	}
	return s
}
