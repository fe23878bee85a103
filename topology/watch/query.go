package watch

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/topology"
)

// A query is one probe on one connection, with the login if the connection is new. It has a goroutine of its own,
// so that it can keep its place in the queue of a pooler after its time limit. If each probe went to the end of a queue
// that is always longer than this limit, none would be answered.
type query struct {
	proof    front.Proof // the best one that it tries
	loggedIn atomic.Bool
	stop     context.CancelFunc // closes the connection if the query has not ended
	done     chan struct{}      // closed when the fields below are set

	asker   *asker // nil if the login has failed
	o       topology.Observation
	err     error
	endedAt time.Time
}

func (q *query) ended() bool {
	select {
	case <-q.done:
		return true
	default:
		return false
	}
}

// send begins a query on the watcher's connection, or on a new one unless connect is nil. The query then owns
// the connection. It calls ended at its end.
func (w *watcher) send(ctx context.Context, connect connectFunc, ended func()) *query {
	q := &query{asker: w.asker, done: make(chan struct{})}
	ctx, q.stop = context.WithCancel(ctx)
	q.loggedIn.Store(connect == nil)
	w.asker, q.proof = nil, w.firstProof()
	w.queries.Go(func() {
		defer ended()
		defer close(q.done)
		if connect != nil {
			conn, err := connect(ctx)
			if err != nil {
				q.err = err
				return
			}
			q.asker = &asker{conn: conn}
			q.loggedIn.Store(true)
		}
		q.asker.proof, q.asker.noControl = q.proof, q.asker.noControl && q.proof >= q.asker.proof
		q.o, q.err = q.asker.ask(ctx)
		q.endedAt = time.Now()
	})
	return q
}

// ask sends a probe, after a call of connect unless that is nil, and waits for limit at most. After an error the
// watcher has no connection.
func (w *watcher) ask(ctx context.Context, limit time.Duration, connect connectFunc) (topology.Observation, error) {
	waiting, cancel := context.WithTimeoutCause(ctx, limit, w.noAnswer())
	defer cancel()
	q := w.send(ctx, connect, cancel)
	queued := wait.For(waiting, limit/2) == nil && w.queues(waiting, q.loggedIn.Load())
	<-waiting.Done()
	if q.ended() {
		return w.accept(q)
	}
	if !queued && (!q.loggedIn.Load() || !w.queues(waiting, true)) {
		w.drop(q)
		return topology.Observation{}, context.Cause(waiting)
	}
	if w.place.query == nil {
		w.place = place{query: q, since: time.Now()}
	} else {
		w.drop(q)
	}
	w.place.askedAt = time.Now()
	return topology.Observation{}, queuedError{w.noAnswer()}
}

func (w *watcher) noAnswer() error { return fmt.Errorf("no answer within %v", w.timeout()) }

func (w *watcher) queues(ctx context.Context, loggedIn bool) bool {
	return w.Queues != nil && w.Queues(ctx, w.node, loggedIn)
}

// accept returns the result of a query that has ended. After a success, its connection becomes the watcher's.
func (w *watcher) accept(q *query) (topology.Observation, error) {
	q.stop()
	o, err := q.o, q.err
	w.asker = q.asker
	if err != nil {
		w.hangUp()
		return o, err
	}
	w.noteProof(q.proof, w.asker.proof)
	w.asker.applyBeacon(&o)
	o.Node = w.node
	if w.Answered != nil {
		err = w.Answered(w.asker.conn, &o)
	}
	o.RTT += time.Since(q.endedAt) // the board computes from it when the probe was sent
	if err != nil {
		w.hangUp()
	}
	return o, err
}

// drop ends a query and closes its connection.
func (w *watcher) drop(q *query) {
	q.stop()
	<-q.done
	w.close(q.asker)
}

// A place is the oldest query of a watcher that waits in the queue of a pooler. The zero value means that there is none.
type place struct {
	query   *query
	since   time.Time // when its time limit has passed
	askedAt time.Time // when the last query was found to wait
}

// leave gives up the place in the queue.
func (w *watcher) leave() {
	if q := w.place.query; q != nil {
		w.drop(q)
	}
	w.place = place{}
}

// longestPlaceKept is the longest time without a further query while one waits, in multiples of the time limit.
const longestPlaceKept = 16

// keepPlace stands in for a probe while a query waits. It returns the answer, or a queuedError as long as the
// pooler is alive. It returns errAskAgain if a further query is due: the pooler may refuse it because its server
// is down, or pass it to another server. These queries become rarer, because PgBouncer does not notice that a waiting
// client has gone (pause_client in objects.c), and counts it for max_client_conn.
func (w *watcher) keepPlace(ctx context.Context) (topology.Observation, error) {
	p := w.place
	pause := min(p.askedAt.Sub(p.since), longestPlaceKept*w.timeout())
	if !p.query.ended() && time.Since(p.askedAt) < pause {
		waiting, cancel := context.WithTimeout(ctx, w.timeout())
		defer cancel()
		if !w.queues(waiting, false) && !p.query.ended() {
			w.leave()
			return topology.Observation{}, w.noAnswer()
		}
		select {
		case <-p.query.done:
		case <-waiting.Done():
			return topology.Observation{}, queuedError{w.noAnswer()}
		}
	}
	if p.query.ended() {
		w.place = place{}
		if o, err := w.accept(p.query); err == nil {
			return o, nil
		}
	}
	return topology.Observation{}, errAskAgain
}

var errAskAgain = errors.New("a further probe is due")

// A queuedError is the error of a probe that may wait in the queue of a pooler.
type queuedError struct{ error }

func (e queuedError) Error() string { return e.error.Error() + ", but a pooler may be full or paused" }

// isQueued reports whether a probe has failed with err only because a pooler is busy.
func isQueued(err error) bool {
	_, waits := errors.AsType[queuedError](err)
	return waits || front.IsBusy(err)
}
