package driver_test

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// load runs clients on one handle, and records their results. Writers insert rows with unique ids
// and read them back. Readers read the row whose id is in the field newest. The table has no unique
// constraint, so a statement that was executed twice leaves two rows.
type load struct {
	db      *sql.DB
	next    atomic.Int64 // the id that was assigned last
	newest  atomic.Int64 // the id that was acknowledged last in the handle's session
	count   atomic.Int64 // number of acknowledged writes
	pace    harness.Pace
	quit    atomic.Bool
	running sync.WaitGroup
	reads   atomic.Int64 // number of reads that have ended

	mu     sync.Mutex
	acked  []ack            // guarded by mu
	errs   map[string]int   // guarded by mu; number of errors by kind
	sample map[string]error // guarded by mu; the last error of each kind
	stale  []string         // guarded by mu; reads that missed a row that their session had seen
}

// ack is an acknowledged write.
type ack struct {
	id int64
	at time.Time
}

// startLoad creates the table and starts clients on db. Half of the writers have their own
// sessions. Transactors write two rows, id and -id, in one transaction. The end of the test stops
// the clients if stop was not called before.
func startLoad(t testing.TB, db *sql.DB, writers, transactors, readers int) *load {
	t.Helper()
	ctx := context.Background() // it never ends, so that no statement is cancelled
	harness.Exec(t, pgtest.Context(t), db, "CREATE TABLE ledger (id bigint, writer text)")
	harness.Exec(t, pgtest.Context(t), db, "CREATE INDEX ON ledger (id)")
	l := &load{db: db, errs: map[string]int{}, sample: map[string]error{}}
	for w := range writers {
		if w%2 == 0 {
			l.running.Go(func() { l.write(ctx, true) })
		} else {
			l.running.Go(func() { l.write(helios.WithSession(ctx, helios.NewSession()), false) })
		}
	}
	for range transactors {
		l.running.Go(func() { l.transact(helios.WithSession(ctx, helios.NewSession())) })
	}
	for range readers {
		l.running.Go(func() { l.read(ctx) })
	}
	t.Cleanup(l.stop)
	return l
}

// stop lets every client finish its call, and returns when all have ended.
func (l *load) stop() {
	l.quit.Store(true)
	l.running.Wait()
}

// write inserts rows one by one and reads each twice.
func (l *load) write(ctx context.Context, shared bool) {
	for ; !l.quit.Load(); l.pace.Pause() {
		id := l.next.Add(1)
		_, err := l.db.ExecContext(ctx, "INSERT INTO ledger VALUES ($1, 'w')", id)
		l.wrote(id, err)
		if err != nil {
			continue
		}
		if shared {
			l.newest.Store(id)
		}
		l.look(ctx, id)
		l.look(ctx, id)
	}
}

// transact inserts two rows in one transaction and reads the second.
func (l *load) transact(ctx context.Context) {
	for ; !l.quit.Load(); l.pace.Pause() {
		id := l.next.Add(1)
		err := insertPair(ctx, l.db, id)
		l.wrote(id, err)
		if err == nil {
			l.look(ctx, -id)
		}
	}
}

// insertPair inserts id and -id in one transaction.
func insertPair(ctx context.Context, db *sql.DB, id int64) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	for _, n := range []int64{id, -id} {
		if _, err := tx.ExecContext(ctx, insertRow, n, "t"); err != nil {
			return err
		}
	}
	return tx.Commit()
}

// read repeatedly reads the row whose id is in the field newest.
func (l *load) read(ctx context.Context) {
	for ; !l.quit.Load(); l.pace.Pause() {
		l.look(ctx, l.newest.Load())
	}
}

// wrote() records the result of the write with this id.
func (l *load) wrote(id int64, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		l.acked = append(l.acked, ack{id, time.Now()})
		l.count.Add(1)
		return
	}
	l.failLocked("write: ", err)
}

func (l *load) failLocked(what string, err error) {
	l.errs[what+kind(err)]++
	l.sample[what+kind(err)] = err
}

// look reads the row with this id, which the reader's session has seen before. With id 0 it reads a
// row that does not exist.
func (l *load) look(ctx context.Context, id int64) {
	var found int
	err := l.db.QueryRowContext(ctx, "SELECT count(*) FROM ledger WHERE id = $1", id).Scan(&found)
	l.reads.Add(1)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err != nil:
		l.failLocked("read: ", err)
	case id != 0 && found != 1:
		l.stale = append(l.stale, fmt.Sprintf("id %d: %d rows", id, found))
	}
}

// awaitWrites returns when n more writes were acknowledged.
func (l *load) awaitWrites(t testing.TB, n int64) {
	t.Helper()
	want := l.count.Load() + n
	l.pace.Await(t, fmt.Sprintf("%d more acknowledged writes", n), func() bool { return l.count.Load() >= want })
}

// firstSince returns the time of the first acknowledgement after the given time. There must be one.
func (l *load) firstSince(from time.Time) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	var first time.Time
	for _, a := range l.acked {
		if a.at.After(from) && (first.IsZero() || a.at.Before(first)) {
			first = a.at
		}
	}
	return first
}

// kinds returns the number of errors of each kind, in one line.
func (l *load) kinds() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return cmp.Or(listed(l.errs), "none")
}

// allow() fails the test for every kind of error that is not listed.
func (l *load) allow(t testing.TB, kinds ...string) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	for k, n := range l.errs {
		if !slices.Contains(kinds, k) {
			t.Errorf("%d × %s, the last one: %v", n, k, l.sample[k])
		}
	}
}

// verify compares the clients' results with the rows of a node: each acknowledged row is there
// once, no row is there twice, no transaction is there in part, and no read was stale.
func (l *load) verify(t testing.TB, n *pgtest.Node) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.stale) > 0 {
		t.Errorf("%d reads missed a row that their session had seen: %v", len(l.stale), l.stale[:min(5, len(l.stale))])
	}
	rows := idsOf(t, n)
	missing := 0
	for _, a := range l.acked {
		if rows[a.id] == 0 {
			missing++
		}
	}
	if missing > 0 {
		t.Errorf("%d of %d acknowledged writes are missing on %s", missing, len(l.acked), n.Name)
	}
	for id, count := range rows {
		if count > 1 {
			t.Errorf("id %d was inserted %d times", id, count)
		}
		if id < 0 && rows[-id] != 1 {
			t.Errorf("a transaction is there in part: id %d exists and %d does not", id, -id)
		}
	}
}

// replicated() makes commits on the primary wait until one replica has flushed them. Then no
// failover loses an acknowledged write.
func replicated(t testing.TB, c *pgtest.Cluster) {
	t.Helper()
	var names []string
	for _, n := range c.Replicas() {
		names = append(names, n.Name)
	}
	pgtest.OK(t, c.Configure(pgtest.Context(t), c.Primary(), map[string]string{"synchronous_standby_names": "ANY 1 (" + strings.Join(names, ", ") + ")"}))
	pgtest.OK(t, c.Primary().Await(pgtest.Context(t), "SELECT EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'quorum')"))
	harness.CommitsWait(t, c.Primary())
}
