package offload

import (
	"cmp"
	"slices"
	"time"
)

// A Load divides the primary's time for reads in two ways. Each list has the same total, and begins with its largest part.
type Load struct {
	Causes []Sum `json:"causes"`
	Tables []Sum `json:"tables"`
}

// A Sum adds up the calls with one cause or table.
type Sum struct {
	Name   string        `json:"name"`
	Remedy string        `json:"remedy,omitempty"`
	Calls  uint64        `json:"calls"`
	Time   time.Duration `json:"time_ns"`
	Last   time.Time     `json:"last"` // of the last call
}

// Names of sums that are no cause or table.
const (
	others       = "(others)"
	noTable      = "(no table)"
	ownQuestions = "(the driver's questions)"
)

// sums has at most maxRows names, and others.
type sums map[string]*Sum

// of finds or adds a sum.
func (s sums) of(name string) *Sum {
	if s[name] == nil && len(s) >= maxRows {
		name = others
	}
	if s[name] == nil {
		s[name] = &Sum{Name: name}
	}
	return s[name]
}

func (s *Sum) add(other Sum) {
	s.Calls += other.Calls
	s.Time += other.Time
	if other.Last.After(s.Last) {
		s.Last = other.Last
	}
}

// list returns the sums that have calls, with further ones.
func (s sums) list(further ...Sum) []Sum {
	list := append([]Sum{}, further...)
	for _, sum := range s {
		list = append(list, *sum)
	}
	list = slices.DeleteFunc(list, func(sum Sum) bool { return sum.Calls == 0 })
	slices.SortFunc(list, func(a, b Sum) int { return cmp.Or(cmp.Compare(b.Time, a.Time), cmp.Compare(a.Name, b.Name)) })
	return list
}

// Load returns the sums of all reads so far, also of those that have left the list, together with the driver's questions.
func (c *Costs) Load(qs *Questions) Load {
	var each []Sum
	all := Sum{Name: ownQuestions}
	for q := range questionCount {
		each = append(each, qs.Sum(q))
		all.add(each[q])
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return Load{Causes: c.causes.list(each...), Tables: c.tables.list(all)}
}
