package heliospq

import (
	"bytes"
	"database/sql/driver"
	"fmt"
	"sort"
	"strings"
	"sync"
	"time"

	"github.com/lib/pq"
)

// times converts times as lib/pq does. The zero value is ready for use.
type times struct {
	zones sync.Map // from the name of a TimeZone to its *time.Location, which is nil if Go does not know it

	once               sync.Once
	infinite           bool      // whether the program has called pq.EnableInfinityTs
	negative, positive time.Time // its arguments
}

// findInfinity finds the arguments of pq.EnableInfinityTs. lib/pq does not export them, but pq.Array applies them.
func (t *times) findInfinity() {
	const span = 1 << 60 // seconds
	isInfinite := func(sign string, at time.Time) bool {
		text, _ := pq.Array([]time.Time{at}).Value()
		return strings.Trim(fmt.Sprint(text), `{"}`) == sign+"infinity"
	}
	first := func(holds func(time.Time) bool) time.Time {
		low, high := int64(-span), int64(span)
		for low+1 < high {
			if middle := (low + high) / 2; holds(time.Unix(middle, 0)) {
				high = middle
			} else {
				low = middle
			}
		}
		return time.Unix(low, int64(sort.Search(1e9, func(ns int) bool { return holds(time.Unix(low, int64(ns))) }))).UTC()
	}
	t.infinite = isInfinite("", time.Unix(span, 0))
	if t.infinite {
		t.positive = first(func(at time.Time) bool { return isInfinite("", at) })
		t.negative = first(func(at time.Time) bool { return !isInfinite("-", at) }).Add(-1)
	}
}

// appendText appends the text of v.
func (t *times) appendText(b []byte, v time.Time) []byte {
	t.once.Do(t.findInfinity)
	switch {
	case t.infinite && !v.After(t.negative):
		return append(b, "-infinity"...)
	case t.infinite && !v.Before(t.positive):
		return append(b, "infinity"...)
	default:
		return append(b, pq.FormatTimestamp(v)...)
	}
}

// parse reads a date or a timestamp. The result is in zone, which may be nil, if that has the offset of the text.
func (t *times) parse(zone *time.Location, text []byte) (driver.Value, error) {
	t.once.Do(t.findInfinity)
	switch {
	case !bytes.HasSuffix(text, []byte("infinity")):
		return pq.ParseTimestamp(zone, string(text))
	case !t.infinite:
		return bytes.Clone(text), nil
	case text[0] == '-':
		return t.negative, nil
	default:
		return t.positive, nil
	}
}

// zone returns the location for a value of the parameter TimeZone; nil if there is none.
func (t *times) zone(name string) *time.Location {
	known, ok := t.zones.Load(name)
	if !ok {
		zone, _ := time.LoadLocation(name)
		switch name {
		case "Etc/UTC", "Etc/Universal", "Etc/Zulu", "Etc/UCT": // processParameterStatus in lib/pq's conn.go
			zone = time.UTC
		case "":
			zone = nil
		}
		known, _ = t.zones.LoadOrStore(name, zone)
	}
	zone, _ := known.(*time.Location)
	return zone
}

// parseTimeOfDay reads a time, with or without an offset, as a time on January 1 of the year 0.
func parseTimeOfDay(src []byte) (driver.Value, error) {
	text, layout := string(src), "15:04:05"
	if i := strings.IndexAny(text, "+-"); i >= 0 {
		layout += "-07:00:00"[:min(len(text)-i, len("-07:00:00"))]
	}
	rest, nextDay := strings.CutPrefix(text, "24:")
	if !nextDay {
		return time.Parse(layout, text)
	}
	midnight, err := time.Parse(layout, "00:"+rest)
	return midnight.Add(24 * time.Hour), err
}
