package logqueue

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

const (
	// writeLimit is how long a caller waits for its record. After that, no caller waits until the queue is empty.
	writeLimit = 200 * time.Millisecond
	// capacity is the number of records that may wait.
	capacity = 1000
)

// A Queue passes records to a logger in a goroutine of its own. It is safe for concurrent use.
type Queue struct {
	output  *slog.Logger
	writing sync.WaitGroup

	mu      sync.Mutex
	waiting []entry // oldest first; while there are any, a goroutine writes them
	hangs   bool    // a caller has waited for writeLimit
	dropped int
}

// An entry is a record on its way to a handler.
type entry struct {
	write   func()
	written chan struct{}
}

// New returns a Queue for output.
func New(output *slog.Logger) *Queue { return &Queue{output: output} }

// Logger returns a logger that writes through the queue.
func (q *Queue) Logger() *slog.Logger { return slog.New(handler{q, q.output.Handler()}) }

// Close waits until all records are written.
func (q *Queue) Close() { q.writing.Wait() }

// add queues an entry, and waits for it unless the output hangs.
func (q *Queue) add(e entry) {
	q.mu.Lock()
	if len(q.waiting) >= capacity {
		q.dropped++
		q.mu.Unlock()
		return
	}
	q.waiting = append(q.waiting, e)
	if len(q.waiting) == 1 {
		q.writing.Go(func() { q.writeFrom(e) })
	}
	hangs := q.hangs
	q.mu.Unlock()
	if hangs {
		return
	}
	select {
	case <-e.written:
	case <-time.After(writeLimit):
		q.mu.Lock()
		defer q.mu.Unlock()
		q.hangs = len(q.waiting) > 0
	}
}

// writeFrom writes the entries, of which first is the oldest, until there are no more.
func (q *Queue) writeFrom(first entry) {
	for e, more := first, true; more; e, more = q.next() {
		e.write()
		close(e.written)
	}
}

// next removes the entry that was written, and returns the following one.
func (q *Queue) next() (entry, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = q.waiting[1:]
	if dropped := q.dropped; len(q.waiting) == 0 && dropped > 0 {
		warn := func() {
			q.output.Warn("log messages were dropped, because the log did not take them", "messages", dropped)
		}
		q.waiting, q.dropped = []entry{{warn, make(chan struct{})}}, 0
	}
	if len(q.waiting) == 0 {
		q.hangs = false
		return entry{}, false
	}
	return q.waiting[0], true
}

// A handler is a slog.Handler that writes through a Queue.
type handler struct {
	queue *Queue
	inner slog.Handler
}

func (h handler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.inner.Enabled(ctx, level)
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	r = r.Clone()
	h.queue.add(entry{written: make(chan struct{}), write: func() {
		_ = h.inner.Handle(ctx, r) // a Logger ignores this error too
	}})
	return nil
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.queue, h.inner.WithAttrs(attrs)}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{h.queue, h.inner.WithGroup(name)}
}
