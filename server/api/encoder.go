package api

import (
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/topology"
)

// maxAgeError is how old an encoded bulletin may be when it is sent. In an older one, the ages of
// the nodes' reports would be too inaccurate, so it is encoded again.
const maxAgeError = 100 * time.Millisecond

// A line is an encoded bulletin. All streams share it, and it does not change.
type line struct {
	of     *topology.Bulletin
	since  time.Time // when this process first saw the bulletin
	at     time.Time // when the ages in text were correct
	text   []byte    // ends with a newline
	urgent string    // the encoded bulletin without WAL positions; a line with another value is sent at once
}

// An encoder encodes each bulletin once for all streams. Its zero value is ready for use.
type encoder struct {
	newest atomic.Pointer[line]
	mu     sync.Mutex // locked while the field newest is replaced
}

// encode returns the line of b. It encodes a bulletin again after maxAgeError, because the
// ages in it have grown.
func (e *encoder) encode(b *topology.Bulletin, now time.Time) *line {
	if l := e.newest.Load(); l.is(b) && now.Sub(l.at) < maxAgeError {
		return l
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	l := e.newest.Load()
	switch {
	case l.is(b) && now.Sub(l.at) < maxAgeError:
		return l
	case l.is(b):
		l = &line{of: b, since: l.since, at: now, text: textOf(withLaterAges(b, now.Sub(l.since))), urgent: l.urgent}
	default:
		l = &line{of: b, since: now, at: now, text: textOf(b), urgent: string(textOf(withoutPositions(b)))}
	}
	e.newest.Store(l)
	return l
}

// age returns the time since this process first saw b.
func (e *encoder) age(b *topology.Bulletin, now time.Time) time.Duration {
	l := e.newest.Load()
	if !l.is(b) {
		l = e.encode(b, now)
	}
	return now.Sub(l.since)
}

func (l *line) is(b *topology.Bulletin) bool { return l != nil && l.of == b }

// withNodes returns b with a list of nodes that is not nil, so that it is encoded as [] and
// not as null.
func withNodes(b *topology.Bulletin) *topology.Bulletin {
	if b == nil || b.Nodes != nil {
		return b
	}
	c := *b
	c.Nodes = []topology.Reported{}
	return &c
}

// textOf returns the encoded bulletin with a newline.
func textOf(b *topology.Bulletin) []byte {
	text, err := json.Marshal(withNodes(b))
	if err != nil {
		panic(fmt.Sprintf("api: a bulletin cannot be encoded as JSON: %v", err)) // cannot happen with these fields
	}
	return append(text, '\n')
}

// withLaterAges returns a copy of b in which the ages are larger by the given time.
func withLaterAges(b *topology.Bulletin, by time.Duration) *topology.Bulletin {
	later := *b
	later.Nodes = slices.Clone(b.Nodes)
	for i := range later.Nodes {
		later.Nodes[i].Age += by
	}
	return &later
}

// withoutPositions returns a copy of b without the fields that change all the time: the
// WAL positions, the values computed from them, and the bulletin's number.
func withoutPositions(b *topology.Bulletin) *topology.Bulletin {
	rest := *b
	rest.Seq = 0
	rest.Nodes = slices.Clone(b.Nodes)
	for i := range rest.Nodes {
		n := &rest.Nodes[i]
		n.CurrentLSN, n.ReceiveLSN, n.ReplayLSN, n.Lag, n.Behind, n.Age = 0, 0, 0, 0, 0, 0
		n.Archive, n.TransactionRate, n.Vitals = nil, nil, topology.Vitals{}
	}
	return &rest
}
