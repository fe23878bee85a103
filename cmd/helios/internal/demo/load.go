package demo

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/wait"
)

// load has the clients of the demo. Each writer adds its own rows 1, 2, 3, … and reads its highest
// number back. It continues with the next number only when the row is acknowledged, so the numbers
// have no gaps. The readers read the highest number of the first writer. The readers and the first
// writer share the session of the *sql.DB.
type load struct {
	db      *sql.DB
	writers []*writer
	readers int

	gate    sync.RWMutex  // read-locked during each write
	stopped chan struct{} // closed to end the clients
	running sync.WaitGroup

	// mayTell is set if acknowledged writes may be lost. ErrWriteLost then does not count as an
	// error.
	mayTell bool

	reads, failures, unknown, told atomic.Uint64

	acks  acks
	terms *termRecorder

	mu   sync.Mutex
	seen []string // guarded by mu; the first errors
	old  []oldRead
}

// writer adds rows with its id.
type writer struct {
	id      int
	session *helios.Session // nil for the session of the *sql.DB
	acked   atomic.Int64    // its highest acknowledged number

	mu sync.Mutex
	at []time.Time // guarded by mu; at[i] is when number i+1 was acknowledged
}

// confirm records that the writer's next number was acknowledged.
func (w *writer) confirm(n int64, at time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.at = append(w.at, at)
	w.acked.Store(n)
}

// confirmed returns the times at which the numbers were acknowledged.
func (w *writer) confirmed() []time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.at)
}

// An oldRead is a read that missed acknowledged writes of its session. It counts as stale unless
// these writes were lost.
type oldRead struct {
	writer     *writer
	saw, acked int64
}

// newLoad returns clients that are not running yet.
func newLoad(db *sql.DB, writers, readers int) *load {
	l := &load{db: db, readers: readers, stopped: make(chan struct{}), writers: []*writer{{}}, terms: newTermRecorder()}
	for id := range writers {
		l.writers = append(l.writers, &writer{id: id + 1, session: helios.NewSession()})
	}
	return l
}

// Shortest durations of a write and a read. The demo shows the failover, not the speed of the
// machine.
const (
	writePause = 5 * time.Millisecond
	readPause  = 2 * time.Millisecond
)

// callTimeout is the time limit of a call. It is longer than failover_wait, so that the
// driver returns its own error.
const callTimeout = 20 * time.Second

// The statements of the clients.
const (
	createSQL = "CREATE TABLE written (writer int, n bigint, PRIMARY KEY (writer, n))"
	writeSQL  = "INSERT INTO written (writer, n) VALUES ($1, $2) RETURNING " + timelineSQL
	lookSQL   = "SELECT count(*) FROM written WHERE writer = $1 AND n = $2"
	readSQL   = "SELECT coalesce(max(n), 0) FROM written WHERE writer = $1"
	keptSQL   = "SELECT n FROM written WHERE writer = $1"

	// timelineSQL returns the timeline on which the row is written.
	timelineSQL = "('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int8"
)

// prepare creates the table.
func (l *load) prepare(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	_, err := l.db.ExecContext(ctx, createSQL)
	return err
}

// start runs the clients until stop or the end of ctx.
func (l *load) start(ctx context.Context) {
	for _, w := range l.writers {
		l.running.Go(func() { l.repeat(ctx, writePause, func() { l.writeAndReadBack(ctx, w) }) })
	}
	for range l.readers {
		l.running.Go(func() { l.repeat(ctx, readPause, func() { l.read(ctx, l.writers[0]) }) })
	}
}

// stop waits until every client has finished its operation.
func (l *load) stop() {
	close(l.stopped)
	l.running.Wait()
}

// repeat calls the function step again and again, at most once per pause.
func (l *load) repeat(ctx context.Context, pause time.Duration, step func()) {
	tick := time.NewTicker(pause)
	defer tick.Stop()
	for {
		step()
		select {
		case <-tick.C:
		case <-l.stopped:
			return
		case <-ctx.Done():
			return
		}
	}
}

// hold waits for the writes in progress, and blocks new ones until release is called. It
// also restarts the measurement of the write gap.
func (l *load) hold() (release func()) {
	l.gate.Lock()
	l.acks.forgetGaps()
	return sync.OnceFunc(l.gate.Unlock)
}

// writeAndReadBack adds the writer's next row, and checks that its session sees it.
func (l *load) writeAndReadBack(ctx context.Context, w *writer) {
	if w.session != nil {
		ctx = helios.WithSession(ctx, w.session)
	}
	if l.write(ctx, w, w.acked.Load()+1) {
		l.read(ctx, w)
	}
}

// write adds a row. It returns false if ctx has ended. After an unknown outcome it looks for the
// row, and repeats the write if the row is missing. Every application must do the same.
func (l *load) write(ctx context.Context, w *writer, n int64) bool {
	l.gate.RLock()
	defer l.gate.RUnlock()
	for ctx.Err() == nil {
		began := time.Now()
		timeline, err := l.query(ctx, writeSQL, w.id, n)
		switch {
		case err == nil:
			l.terms.acknowledged(timeline, began)
		case !l.settled(ctx, w, n, err):
			wait.For(ctx, writePause)
			continue
		}
		if ctx.Err() == nil {
			now := time.Now()
			w.confirm(n, now)
			l.acks.add(now)
			return true
		}
	}
	return false
}

// settled() records the error of a write, and reports whether the row exists nevertheless.
func (l *load) settled(ctx context.Context, w *writer, n int64, why error) bool {
	switch {
	case ctx.Err() != nil:
	case errors.Is(why, helios.ErrOutcomeUnknown):
		l.unknown.Add(1)
	default:
		l.fail(ctx, "write", why)
	}
	there, err := l.query(helios.Primary(ctx), lookSQL, w.id, n)
	if err != nil {
		l.fail(ctx, "look for a write", err)
	}
	return there == 1
}

// read reads the highest number of w. It must be at least the number that was acknowledged before
// the read began.
func (l *load) read(ctx context.Context, w *writer) {
	acked := w.acked.Load()
	n, err := l.query(ctx, readSQL, w.id)
	switch {
	case err != nil:
		l.fail(ctx, "read", err)
		return
	case n < acked:
		l.sawOld(oldRead{writer: w, saw: n, acked: acked})
	}
	l.reads.Add(1)
}

func (l *load) sawOld(r oldRead) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.old = append(l.old, r)
}

// query returns the number that a statement returns.
func (l *load) query(ctx context.Context, text string, args ...any) (n int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err = l.db.QueryRowContext(ctx, text, args...).Scan(&n)
	return n, err
}

// shownErrors is how many different errors are kept for the summary.
const shownErrors = 5

// fail counts an error, unless it is caused by the end of ctx.
func (l *load) fail(ctx context.Context, what string, err error) {
	switch {
	case ctx.Err() != nil:
		return
	case l.mayTell && errors.Is(err, helios.ErrWriteLost):
		l.told.Add(1)
		return
	}
	l.failures.Add(1)
	text := fmt.Sprintf("%s: %v", what, err)
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.seen) < shownErrors && !slices.Contains(l.seen, text) {
		l.seen = append(l.seen, text)
	}
}

// firstErrors returns the texts of the first errors.
func (l *load) firstErrors() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.seen)
}

// firstError returns the first error of a client, or nil if there was none.
func (l *load) firstError() error {
	if texts := l.firstErrors(); len(texts) > 0 {
		return errors.New(texts[0])
	}
	return nil
}

// figures returns the counts of the clients.
func (l *load) figures() figures {
	f := figures{Reads: l.reads.Load(), Errors: l.failures.Load(), Unknown: l.unknown.Load()}
	for _, w := range l.writers {
		f.Writes += uint64(w.acked.Load())
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	f.Stale = uint64(len(l.old))
	return f
}

// longestGap returns the longest time without an acknowledged write since the last call of hold.
func (l *load) longestGap() time.Duration {
	l.acks.mu.Lock()
	defer l.acks.mu.Unlock()
	return l.acks.gap
}

// A verdict is the result of comparing a node with the acknowledged writes.
type verdict struct {
	lost  uint64 // missing rows
	early uint64 // missing rows that were acknowledged before the time given to judge
	stale uint64 // reads that missed existing rows
}

// judge compares the acknowledged writes with the rows of the node behind conn.
func (l *load) judge(ctx context.Context, conn *pgx.Conn, before time.Time) (v verdict, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	kept := make(map[*writer]map[int64]bool, len(l.writers))
	for _, w := range l.writers {
		kept[w], err = numbersOf(ctx, conn, keptSQL, w.id)
		if err != nil {
			return v, err
		}
		for i, at := range w.confirmed() {
			if kept[w][int64(i)+1] {
				continue
			}
			v.lost++
			if at.Before(before) {
				v.early++
			}
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.old {
		if r.stale(kept[r.writer]) {
			v.stale++
		}
	}
	return v, nil
}

// stale reports whether the read missed an existing row.
func (r oldRead) stale(kept map[int64]bool) bool {
	for n := r.saw + 1; n <= r.acked; n++ {
		if kept[n] {
			return true
		}
	}
	return false
}

// numbersOf returns the set of numbers that a statement returns.
func numbersOf(ctx context.Context, conn *pgx.Conn, text string, args ...any) (map[int64]bool, error) {
	rows, err := conn.Query(ctx, text, args...)
	if err != nil {
		return nil, err
	}
	list, err := pgx.CollectRows(rows, pgx.RowTo[int64])
	set := make(map[int64]bool, len(list))
	for _, n := range list {
		set[n] = true
	}
	return set, err
}

// acks measures the time between acknowledged writes.
type acks struct {
	mu   sync.Mutex
	last time.Time     // guarded by mu; time of the newest acknowledgement
	gap  time.Duration // guarded by mu; longest time between two acknowledgements
}

// add records an acknowledgement.
func (a *acks) add(at time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.last.IsZero() {
		a.gap = max(a.gap, at.Sub(a.last))
	}
	a.last = at
}

// forgetGaps restarts the measurement. The time since the last acknowledgement still counts.
func (a *acks) forgetGaps() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.gap = 0
}
