package wal

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
)

// ParseHistory parses the history file of timeline t and returns where each timeline up to
// and including t began.
//
// The file has a line for every earlier timeline: its number, the LSN at which the next
// timeline branched off, and a reason, separated by blanks. Empty lines and lines that
// begin with # are skipped. Like readTimeLineHistory in timeline.c, ParseHistory requires
// decimal timelines in ascending order, all of them below t.
func ParseHistory(t Timeline, file []byte) (History, error) {
	var h History
	var last *Switch // the last line: a timeline and where it ended
	for line := range bytes.Lines(file) {
		end, err := parseHistoryLine(string(line))
		if err != nil {
			return nil, err
		}
		if end == nil {
			continue
		}
		if last != nil {
			if end.Timeline <= last.Timeline || end.LSN < last.LSN {
				return nil, fmt.Errorf("wal: history of timeline %s: timeline %s does not follow %s", t, end.Timeline, last.Timeline)
			}
			h = append(h, Switch{Timeline: end.Timeline, LSN: last.LSN})
		}
		last = end
	}
	if last == nil {
		return h, nil
	}
	if last.Timeline >= t {
		return nil, fmt.Errorf("wal: history of timeline %s lists timeline %s, which is not older", t, last.Timeline)
	}
	return append(h, Switch{Timeline: t, LSN: last.LSN}), nil
}

// parseHistoryLine returns the timeline in a line and where that timeline ended, or nil for
// a comment or an empty line.
func parseHistoryLine(line string) (*Switch, error) {
	fields := strings.Fields(line)
	if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
		return nil, nil //nolint:nilnil // the line has no timeline
	}
	if len(fields) < 2 {
		return nil, fmt.Errorf("wal: %q is not a line of a timeline history", line)
	}
	t, err := strconv.ParseUint(fields[0], 10, 32)
	if err != nil || t == 0 {
		return nil, fmt.Errorf("wal: %q is not a timeline in a timeline history", fields[0])
	}
	l, err := ParseLSN(fields[1])
	if err != nil {
		return nil, err
	}
	return &Switch{Timeline: Timeline(t), LSN: l}, nil
}

// UnusedHistory returns a history file for a timeline number that a promotion from parent has
// skipped. A standby asks its source for the file of every number up to the source's own
// (WalRcvFetchTimeLineHistoryFiles in walreceiver.c). No standby follows this timeline, because it
// branches off before all WAL.
func UnusedHistory(parent Timeline) []byte {
	return []byte(parent.String() + "\t0/1\tthis timeline was skipped\n")
}
