package freshcheck

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospgx"
)

// Schema creates the counter. It must be committed on the primary before [Start]. A truncation by VACUUM would make
// replay wait for the locks of transactions that wait for replay.
const Schema = `CREATE TABLE fresh_counter WITH (vacuum_truncate = false) AS SELECT 0::bigint AS n;
GRANT SELECT ON fresh_counter TO PUBLIC;
CREATE FUNCTION fresh_value() RETURNS bigint STABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT n FROM fresh_counter); END'`

const (
	longestWritePause = 8 * time.Millisecond  // pauses vary, so that a replica is sometimes behind and sometimes not
	writeLimit        = 2 * time.Second       // for a connection or a write; then the writer looks for the primary again
	errorPause        = 10 * time.Millisecond // after a read or write has failed
)

// Options describe the clients of a [Checker].
type Options struct {
	DB      *sql.DB         // the handle to check; it must stay open until Close
	Writer  *pgx.ConnConfig // must lead to the primary, for example with target_session_attrs=read-write
	Readers int
	Pause   time.Duration // of each reader, between two ways to read
}

// A Checker is a writer and readers that run until Close. It is safe for concurrent use.
type Checker struct {
	acknowledged atomic.Int64 // the value of the last acknowledged write
	stop         context.CancelFunc
	running      sync.WaitGroup

	mu     sync.Mutex
	counts Counts // guarded by mu
}

// Counts are the results since the start of a [Checker].
type Counts struct {
	Writes     int            // acknowledged commits
	Reads      int            // statements that have returned the counter
	OnReplicas int            // those of them that a replica has answered
	ByWay      map[string]int // OnReplicas for each way to read
	Stale      int            // reads that have missed an acknowledged commit
	FirstStale string         // describes the first of them
	Errors     map[string]int // errors of reads, by their text
}

// Start starts the writer and the readers.
func Start(o Options) (*Checker, error) {
	pool, err := heliospgx.FromDB(o.DB)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	c := &Checker{stop: stop, counts: Counts{ByWay: map[string]int{}, Errors: map[string]int{}}}
	c.running.Go(func() { c.write(ctx, o.Writer) })
	for range o.Readers {
		r := &reader{checker: c, db: o.DB, pool: pool, session: helios.NewSession()}
		c.running.Go(func() { r.run(ctx, o.Pause) })
	}
	return c, nil
}

// Close stops the clients and waits for them. It may be called more than once.
func (c *Checker) Close() {
	c.stop()
	c.running.Wait()
}

// Counts returns a copy of the current results.
func (c *Checker) Counts() Counts {
	c.mu.Lock()
	defer c.mu.Unlock()
	counts := c.counts
	counts.ByWay, counts.Errors = maps.Clone(counts.ByWay), maps.Clone(counts.Errors)
	return counts
}

// Err returns an error if a read was stale.
func (c Counts) Err() error {
	if c.Stale == 0 {
		return nil
	}
	return fmt.Errorf("stale read: %s; %d of %d global reads were stale", c.FirstStale, c.Stale, c.Reads)
}

// Progressed returns an error unless, since before, the writer has committed and a replica has answered each way to read.
func (c Counts) Progressed(before Counts) error {
	if c.Writes == before.Writes {
		return fmt.Errorf("no write of pgx was acknowledged after the first %d", c.Writes)
	}
	for _, w := range ways {
		if c.ByWay[w.name] == before.ByWay[w.name] && w.name != onPrimary {
			return fmt.Errorf("no replica has answered a global read of the kind %q; errors: %v", w.name, c.Errors)
		}
	}
	return nil
}

// String returns the figures in one line.
func (c Counts) String() string {
	failed := 0
	for _, n := range c.Errors {
		failed += n
	}
	return fmt.Sprintf("%d reads, %d on replicas, %d stale, %d failed; %d writes", c.Reads, c.OnReplicas, c.Stale, failed, c.Writes)
}

// write raises the counter until ctx ends. After an error it connects again.
func (c *Checker) write(ctx context.Context, config *pgx.ConnConfig) {
	config = config.Copy()
	config.ConnectTimeout = writeLimit // for each host, so that a frozen one hides no other
	for ; ctx.Err() == nil; pause(ctx, errorPause) {
		conn, err := pgx.ConnectConfig(ctx, config)
		if err != nil {
			continue
		}
		for c.raise(ctx, conn) == nil {
			pause(ctx, rand.N(longestWritePause))
		}
		_ = conn.Close(ctx) // the connection has failed, or ctx has ended
		<-conn.PgConn().CleanupDone()
	}
}

// raise commits a value that is greater than all acknowledged ones, also if a failover has lost some of them.
func (c *Checker) raise(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeoutCause(ctx, writeLimit, fmt.Errorf("no commit within %v", writeLimit))
	defer cancel()
	var n int64
	if err := conn.QueryRow(ctx, "UPDATE fresh_counter SET n = greatest(n, $1) + 1 RETURNING n", c.acknowledged.Load()).Scan(&n); err != nil {
		return err
	}
	c.acknowledged.Store(n)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.counts.Writes++
	return nil
}

// saw counts a read that had to return at least the value least.
func (c *Checker) saw(way string, least, got int64, onReplica bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.counts.Reads++
	if onReplica {
		c.counts.OnReplicas++
		c.counts.ByWay[way]++
	}
	if got >= least {
		return
	}
	if c.counts.Stale++; c.counts.Stale == 1 {
		c.counts.FirstStale = fmt.Sprintf("%s at %s returned %d, want at least %d (on a replica: %t)", way, time.Now().Format("15:04:05.000"), got, least, onReplica)
	}
}

// failed counts the error of a read.
func (c *Checker) failed(way string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.counts.Errors[way+": "+err.Error()]++
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
