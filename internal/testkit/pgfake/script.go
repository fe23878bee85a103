package pgfake

import (
	"slices"
	"strings"
)

// An answer is a registered reply for matching statements.
type answer struct {
	matches func(sql string) bool
	reply   Reply
}

// injected is a fault that Inject has registered for the next matching statements.
type injected struct {
	matches func(sql string) bool
	fault   Fault
	left    int // number of statements that it still affects; negative for no limit
}

// Handle registers the reply to statements that match the pattern. A pattern is an exact text, a
// prefix followed by *, or a regular expression after ~. White space, comments and a semicolon at
// the end are ignored. If several patterns match, the last registered one is used.
func (n *Node) Handle(pattern string, r Reply) {
	a := answer{matcher(pattern), r}
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	n.answers = append([]answer{a}, n.answers...)
}

// Inject causes the fault f in the next statements that match the pattern (see Handle). The
// parameter times is the number of these statements. If times is 0, f affects all matching
// statements until remove is called. The pattern may also match COMMIT and other statements that
// the node answers by itself.
func (n *Node) Inject(pattern string, times int, f Fault) (remove func()) {
	if times == 0 {
		times = -1
	}
	i := &injected{matcher(pattern), f, times}
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	n.faults = append(n.faults, i)
	return func() {
		n.cluster.mu.Lock()
		defer n.cluster.mu.Unlock()
		i.left = 0
	}
}

// takeFault returns the fault for sql at this kind of message, and counts it as used.
func (s *session) takeFault(sql string, at message) (Fault, bool) {
	if s.catalog {
		return Fault{}, false
	}
	n := s.node
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	n.faults = slices.DeleteFunc(n.faults, func(i *injected) bool { return i.left == 0 })
	for _, i := range n.faults {
		if i.fault.at() == at && i.matches(sql) {
			i.left--
			return i.fault, true
		}
	}
	return Fault{}, false
}

// message is the kind of message at which a fault happens.
type message uint8

const (
	atExecute message = iota
	atParse
	atBind
)

// at() returns the kind of message at which f happens.
func (f Fault) at() message {
	switch {
	case f.AtParse:
		return atParse
	case f.AtBind:
		return atBind
	default:
		return atExecute
	}
}

// reply returns the answer of the cluster's handlers, the node's registered replies, or the model,
// in this order.
func (s *session) reply(q Query) (Reply, bool) {
	n := s.node
	n.cluster.mu.Lock()
	handlers, answers := n.cluster.handlers, n.answers
	n.cluster.mu.Unlock()
	for _, h := range slices.Backward(handlers) {
		if r, ok := h(q); ok {
			return r, true
		}
	}
	for _, a := range answers {
		if a.matches(q.SQL) {
			return a.reply, true
		}
	}
	if r, ok := catalogAnswer(q.SQL); ok {
		return r, true
	}
	return s.evaluate(q)
}

// IsCatalogQuery reports whether sql is the driver's query for objects of the catalog.
func IsCatalogQuery(sql string) bool { return strings.HasPrefix(sql, "WITH asked AS") }

// CatalogReply returns an answer to that query with the given rows.
func CatalogReply(rows ...[]any) Reply {
	r := Row("", "", "", "", "", "", "", "", "")
	r.Rows = rows
	return r
}

// catalogAnswer answers the driver's questions to the catalog: no name means anything. The connection on which
// the driver asks takes no time, gets no injected faults, and is neither counted nor logged.
func catalogAnswer(sql string) (Reply, bool) {
	if IsCatalogQuery(sql) {
		return CatalogReply(), true
	}
	return Reply{}, strings.HasPrefix(sql, "SELECT pg_catalog.set_config('helios.path'") || strings.HasPrefix(sql, "SELECT pg_catalog.current_schemas(true)")
}

// logStatement adds a statement to the log.
func (n *Node) logStatement(e *Entry) {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	n.counters.Statements++
	n.cluster.log = append(n.cluster.log, e)
}

// count changes the counters.
func (n *Node) count(change func(*Counters)) {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	change(&n.counters)
}
