package offload

import (
	"cmp"
	"maps"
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
	others         = "(others)"
	noTable        = "(no table)"
	ownQueriesName = "(the driver's own queries)"
)

// sums has at most maxRows names. Like [Costs], it gives a new name the place and the weight of the cheapest one.
type sums struct {
	named map[string]*weighted
	rest  Sum // of the names that have lost their place
}

type weighted struct {
	Sum
	weight time.Duration
}

// add adds part to the sum with its name, which also takes its remedy.
func (s *sums) add(part Sum) {
	sum := s.named[part.Name]
	if sum == nil {
		sum = &weighted{Sum: Sum{Name: part.Name}, weight: s.makeRoom()}
		s.named[part.Name] = sum
	}
	sum.add(part)
	sum.Remedy, sum.weight = part.Remedy, sum.weight+part.Time
}

// makeRoom returns the weight of the name that it has removed; 0 if there was room.
func (s *sums) makeRoom() time.Duration {
	if s.named == nil {
		s.named, s.rest.Name = map[string]*weighted{}, others
	}
	if len(s.named) < maxRows {
		return 0
	}
	cheapest := slices.MinFunc(slices.Collect(maps.Values(s.named)), func(a, b *weighted) int { return cmp.Compare(a.weight, b.weight) })
	delete(s.named, cheapest.Name)
	s.rest.add(cheapest.Sum)
	return cheapest.weight
}

func (s *Sum) add(other Sum) {
	s.Calls += other.Calls
	s.Time += other.Time
	if other.Last.After(s.Last) {
		s.Last = other.Last
	}
}

// list returns the sums that have calls, with further ones.
func (s *sums) list(further ...Sum) []Sum {
	list := append([]Sum{s.rest}, further...)
	for _, sum := range s.named {
		list = append(list, sum.Sum)
	}
	list = slices.DeleteFunc(list, func(sum Sum) bool { return sum.Calls == 0 })
	slices.SortFunc(list, func(a, b Sum) int { return cmp.Or(cmp.Compare(b.Time, a.Time), cmp.Compare(a.Name, b.Name)) })
	return list
}

// Load returns the sums of all reads so far, also of those that have left the list, together with the driver's own queries.
func (c *Costs) Load(qs *OwnQueries) Load {
	var each []Sum
	all := Sum{Name: ownQueriesName}
	for q := range ownQueryCount {
		each = append(each, qs.Sum(q))
		all.add(each[q])
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return Load{Causes: c.causes.list(each...), Tables: c.tables.list(all)}
}
