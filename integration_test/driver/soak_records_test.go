package driver_test

import (
	"errors"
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

// soakResults records the results of a soak test's writes and reads. An audit removes the writes
// that it has checked, so that the memory use does not grow.
type soakResults struct {
	next   atomic.Int64 // the id that was assigned last
	writes atomic.Int64 // number of acknowledged writes
	reads  atomic.Int64 // number of reads of rows that the session has seen before
	audits int

	mu        sync.Mutex
	byID      map[int64]writeResult      // guarded by mu; results by id
	last      time.Time                  // guarded by mu; time of the last acknowledged write
	gaps      map[string][]time.Duration // guarded by mu; time from each failover to the next write, by kind of failover
	errs      map[string]int             // guarded by mu; number of errors by kind
	sample    map[string]error           // guarded by mu; the last error of each kind
	stale     []string                   // guarded by mu; reads that missed a row that their session had seen
	forgotten int64                      // guarded by mu; the rows with ids up to this one were audited and deleted
}

// writeResult is the result of a write and its time.
type writeResult struct {
	at  time.Time
	err error
}

func newSoakResults() *soakResults {
	return &soakResults{byID: map[int64]writeResult{}, errs: map[string]int{}, sample: map[string]error{}, gaps: map[string][]time.Duration{}}
}

// wrote() records the result of the write with this id.
func (b *soakResults) wrote(id int64, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	b.byID[id] = writeResult{now, err}
	if err == nil {
		b.writes.Add(1)
		b.last = now
		return
	}
	b.failLocked("write: ", err)
}

// cancelled() records the error of a write whose context may have ended.
func (b *soakResults) cancelled(id int64, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.byID[id] = writeResult{time.Now(), err}
	b.failLocked("cancelled call: ", err)
}

// failed() records an error of a call that is not a write.
func (b *soakResults) failed(what string, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.failLocked(what+": ", err)
}

func (b *soakResults) failLocked(what string, err error) {
	b.errs[what+kind(err)]++
	b.sample[what+kind(err)] = err
}

// saw() records the result of a read in a session that has seen the row with this id.
func (b *soakResults) saw(what string, id int64, rows int, err error) {
	b.reads.Add(1)
	if err == nil && rows == 1 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil {
		b.failLocked(what+": ", err)
		return
	}
	b.stale = append(b.stale, fmt.Sprintf("%s: id %d: %d rows", what, id, rows))
}

// awaitWrites returns when n more writes were acknowledged.
func (b *soakResults) awaitWrites(t testing.TB, n int64) {
	t.Helper()
	want := b.writes.Load() + n
	harness.Await(t, "more acknowledged writes", func() bool { return b.writes.Load() >= want })
}

// promoted must be called when there is a new primary and all replicas follow it. It records the
// time until a write is acknowledged.
func (b *soakResults) promoted(t testing.TB, way string) {
	t.Helper()
	from := time.Now()
	harness.Await(t, "a write after a "+way, func() bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		return b.last.After(from)
	})
	b.mu.Lock()
	defer b.mu.Unlock()
	b.gaps[way] = append(b.gaps[way], b.last.Sub(from).Round(time.Millisecond))
}

// audit compares the rows of the primary with the results of all writes that returned before the
// given time. Then it removes these results from b.
func (b *soakResults) audit(t testing.TB, primary *pgtest.Node, before time.Time) {
	t.Helper()
	b.audits++
	rows := idsOf(t, primary)
	var looked []int64
	b.mu.Lock()
	defer b.mu.Unlock()
	for id, n := range rows {
		_, twin := rows[-id]
		_, fresh := b.byID[id]
		switch {
		case n > 1:
			t.Errorf("id %d was inserted %d times", id, n)
		case id < 0 && !twin:
			t.Errorf("a transaction is there in part: id %d exists and %d does not", id, -id)
		case id > 0 && id <= b.forgotten && !fresh:
			t.Errorf("id %d exists again after it was deleted", id)
		}
	}
	for id, result := range b.byID {
		if result.at.After(before) {
			continue
		}
		switch unknown := errors.Is(result.err, helios.ErrOutcomeUnknown) || errors.Is(result.err, helios.ErrWriteLost); {
		case result.err == nil && rows[id] == 0:
			t.Errorf("id %d was acknowledged, but its row is missing", id)
		case result.err != nil && !unknown && rows[id] > 0:
			t.Errorf("id %d exists, but its write returned %v", id, result.err)
		}
		looked = append(looked, id)
		delete(b.byID, id)
	}
	b.forgetLocked(t, primary, looked)
}

// forgetLocked deletes the rows that were checked.
func (b *soakResults) forgetLocked(t testing.TB, primary *pgtest.Node, ids []int64) {
	t.Helper()
	if len(ids) == 0 {
		return
	}
	pgtest.OK(t, primary.Exec(pgtest.Context(t), "DELETE FROM ledger WHERE abs(id) = ANY ($1)", ids))
	slices.Sort(ids)
	for id := b.forgotten + 1; ; id++ { // up to the first id that was not audited
		if _, found := slices.BinarySearch(ids, id); !found {
			b.forgotten = id - 1
			return
		}
	}
}

// idsOf returns how many rows each id has on a node.
func idsOf(t testing.TB, n *pgtest.Node) map[int64]int {
	t.Helper()
	counts := map[int64]int{}
	conn, err := n.Connect(pgtest.Context(t))
	pgtest.OK(t, err)
	defer conn.Close(pgtest.Context(t))
	found, err := conn.Query(pgtest.Context(t), "SELECT id, count(*) FROM ledger GROUP BY id")
	pgtest.OK(t, err)
	defer found.Close()
	for found.Next() {
		var id int64
		var count int
		pgtest.OK(t, found.Scan(&id, &count))
		counts[id] = count
	}
	pgtest.OK(t, found.Err())
	return counts
}

// allowed are the errors that programs may receive while nodes crash and connections break,
// according to the table of errors in docs/driver/failover.md.
var allowed = []string{
	"write: outcome unknown", "write: not committed", "write: session lost",
	"read: connection lost, sent true", // the connection broke within the answer
	"read-only transaction: session lost", "read-only transaction: not committed",
	"cancelled call: outcome unknown", "cancelled call: context deadline exceeded", "cancelled call: context canceled", "cancelled call: no primary",
}

// report logs a summary, and fails the test for stale reads and unexpected errors.
func (b *soakResults) report(t testing.TB, life time.Duration, stats helios.Stats) {
	t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	t.Logf("FIGURES soak: %v, %d acknowledged writes, %d reads in sessions that had written, %d changes of the primary, %d audits",
		life, b.writes.Load(), b.reads.Load(), stats.PrimaryChanges-1, b.audits)
	t.Logf("FIGURES soak: time from the promotion to the first write: %v", b.gaps)
	t.Logf("FIGURES soak: errors: %s", listed(b.errs))
	t.Logf("FIGURES soak: %d stale reads; the driver sent %d statements again, resolved %d unknown outcomes, and returned ErrWriteLost %d times",
		len(b.stale), stats.Retries, stats.Resolved, stats.WritesLost)
	if len(b.stale) > 0 {
		t.Errorf("%d reads missed a row that their session had seen: %s", len(b.stale), strings.Join(b.stale[:min(5, len(b.stale))], "; "))
	}
	if most := (stats.PrimaryChanges - 1) * soakClients; stats.WritesLost > most {
		t.Errorf("ErrWriteLost was returned %d times, want at most %d: once for each client and change of the primary", stats.WritesLost, most)
	}
	for k, n := range b.errs {
		lost := errors.Is(b.sample[k], helios.ErrWriteLost) // allowed, since it may be returned without a loss; the audits find real losses
		if !slices.Contains(allowed, k) && !lost {
			t.Errorf("%d × %s, the last one: %v", n, k, b.sample[k])
		}
	}
}
