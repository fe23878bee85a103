package advise

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
)

// A lokiAnswer collects the lines in an answer of Loki's query_range, whose length Loki limits. The
// answer has a stream of pairs [time, line] for each set of labels. A label such as detected_level
// puts the lines of one statement into different streams, so only the times restore their order.
type lokiAnswer struct {
	items   []logItem
	labeled int // number of the items whose stream has ended
}

var (
	nanoseconds = regexp.MustCompile(`^\d{19}$`)
	// lokiSources are the usual labels that name the writer of a line.
	lokiSources = []string{"cluster", "namespace", "pod", "container", "host", "hostname", "instance", "job", "filename"}
)

// take keeps r if it is a pair, and reports that. The record with the labels of a stream follows its pairs.
func (a *lokiAnswer) take(r record) bool {
	if line, is := r["1"]; is && len(r) == 2 && nanoseconds.MatchString(r["0"]) {
		a.items = append(a.items, logItem{Text: strings.TrimSuffix(plainSpaces(line), "\n"), Wrapped: true, time: r["0"]})
		return true
	}
	for ; a.labeled < len(a.items) && r.has(lokiSources); a.labeled++ {
		for _, name := range lokiSources {
			a.items[a.labeled].Source += r[name] + " "
		}
	}
	return false
}

// finish passes on the lines, the oldest first.
func (a *lokiAnswer) finish(add func(logItem) error) error {
	byTime, steps := func(x, y logItem) int { return cmp.Compare(x.time, y.time) }, 0
	for i := 1; i < len(a.items); i++ {
		steps += byTime(a.items[i-1], a.items[i])
	}
	if steps > 0 { // lines with equal times are backwards too
		slices.Reverse(a.items)
	}
	slices.SortStableFunc(a.items, byTime)
	for _, it := range a.items {
		if err := add(it); err != nil {
			return err
		}
	}
	return nil
}
