package driver_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// mixedRead has one text for all cases: its arguments are a row, a divisor, a time to sleep and the size of a value.
// Each round has another alias, so that the driver does not remember the disturbance of the round before.
const mixedRead = `SELECT id / $2, n, now(), repeat('x', $4) FROM counters c%d, pg_sleep($3) WHERE id = $1`

// A groupReader is a client that has its own row and its own session.
type groupReader struct {
	id      int
	round   *atomic.Int64
	query   func(ctx context.Context, sql string, args ...any) pgx.Row
	written int
	began   *sync.Map // the results of now() so far
}

// read checks the answer to mixedRead. It reports whether another read was in the same transaction.
func (r *groupReader) read(ctx context.Context, divisor int, sleep float64, size int) (together bool, err error) {
	var id, n int
	var now time.Time
	var text string
	begun := time.Now().Truncate(time.Microsecond)
	if err := r.query(ctx, fmt.Sprintf(mixedRead, r.round.Load()), r.id, divisor, sleep, size).Scan(&id, &n, &now, &text); err != nil {
		return false, err
	}
	if id != r.id || n != r.written || len(text) != size || now.Before(begun) {
		return false, fmt.Errorf("got row %d with %d and %d bytes at %v, want row %d with %d and %d bytes after %v", id, n, len(text), now, r.id, r.written, size, begun)
	}
	_, together = r.began.LoadOrStore(now.UnixMicro(), true)
	return together, nil
}

// disturb does one of the things that the other clients must not notice.
func (r *groupReader) disturb(ctx context.Context, kind int) (err error) {
	switch kind {
	case 0:
		_, err = r.read(ctx, 0, 0, 1)
		if harness.SQLState(err) != "22012" {
			return fmt.Errorf("division by zero: %w", err)
		}
		return nil
	case 1:
		limited, cancel := context.WithTimeout(ctx, time.Duration(r.id)*100*time.Microsecond)
		defer cancel()
		if _, err = r.read(limited, 1, 60, 1); !errors.Is(err, context.DeadlineExceeded) {
			return fmt.Errorf("a read whose context ends: %w", err)
		}
		return nil
	case 2:
		_, err = r.read(ctx, 1, 0, 4<<20)
	case 3:
		_, err = r.read(ctx, 1, 0.05, 1)
	}
	return err
}

// Many clients read through few connections, in sessions that also write. Each time when reads share round trips
// again, one read fails, is cancelled, is huge or sleeps. Every other read must get its own, fresh row.
func TestReadsThatShareRoundTripsDoNotNoticeEachOther(t *testing.T) {
	tier.CI(t)
	const clients, disturbances, togetherBetween = 32, 12, 100
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	db := open(t, c, "pool_max_conns=3")
	pool, err := heliospgx.FromDB(db)
	pgtest.OK(t, err)
	ctx := pgtest.Context(t)
	harness.Exec(t, ctx, db, "CREATE TABLE counters (id int PRIMARY KEY, n int)")
	harness.Exec(t, ctx, db, "INSERT INTO counters SELECT i, 0 FROM generate_series(1, $1::int) i", clients)
	harness.Await(t, "the table on the replica", func() bool {
		return harness.Value[bool](t, ctx, db, "SELECT pg_is_in_recovery() FROM counters LIMIT 1")
	})

	var together, round atomic.Int64
	var began sync.Map
	var all sync.WaitGroup
	for id := 1; id <= clients; id++ {
		r := &groupReader{id: id, round: &round, query: pool.QueryRow, began: &began}
		if id%2 == 0 {
			r.query = func(ctx context.Context, sql string, args ...any) pgx.Row {
				return db.QueryRowContext(ctx, sql, args...)
			}
		}
		all.Go(func() {
			ctx := helios.WithSession(ctx, helios.NewSession())
			for i := id; round.Load() < disturbances && !t.Failed(); i++ {
				if i%100 == 0 {
					r.written++
					harness.Exec(t, ctx, db, "UPDATE counters SET n = $1 WHERE id = $2", r.written, id)
				}
				shared, err := r.read(ctx, 1, 0, 1)
				if shared {
					if n := int(together.Add(1)); n%togetherBetween == 0 {
						err = r.disturb(ctx, n/togetherBetween%4)
						round.Add(1)
					}
				}
				if err != nil {
					t.Errorf("client %d, after %d reads in groups: %v", id, together.Load(), err)
				}
			}
		})
	}
	all.Wait()
}
