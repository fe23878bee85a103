package demo

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/wait"
)

// An outsider writes directly to one PostgreSQL server, without the driver and without a time
// limit, and never changes the address. If that server still acknowledged writes after a failover,
// there would be a split brain. An outsider is safe for concurrent use.
type outsider struct {
	connect func(ctx context.Context) (*pgx.Conn, error)
	terms   *termRecorder
	stop    context.CancelFunc
	running sync.WaitGroup

	mu    sync.Mutex
	acked []int64 // guarded by mu
}

// The statements of the outsider.
const (
	outsideTableSQL = "CREATE TABLE outside (n bigint PRIMARY KEY)"
	outsideWriteSQL = "INSERT INTO outside (n) VALUES ($1) RETURNING " + timelineSQL
	outsideKeptSQL  = "SELECT n FROM outside"
)

// outsiderPause is the pause after an error.
const outsiderPause = 50 * time.Millisecond

// start starts the writes, until end is called or ctx ends.
func (o *outsider) start(ctx context.Context) {
	ctx, o.stop = context.WithCancel(ctx)
	o.running.Go(func() {
		for next := int64(1); ctx.Err() == nil; {
			next = o.visit(ctx, next)
			wait.For(ctx, outsiderPause)
		}
	})
}

// end stops the writes and waits until the last one has ended.
func (o *outsider) end() {
	if o.stop != nil {
		o.stop()
		o.running.Wait()
	}
}

// visit writes increasing numbers on one connection until an error occurs, and returns the next
// unused number.
func (o *outsider) visit(ctx context.Context, next int64) int64 {
	conn, err := o.connect(ctx)
	if err != nil {
		return next
	}
	defer conn.Close(ctx) //nolint:errcheck // the connection is broken
	for ; ; next++ {
		began := time.Now()
		var timeline int64
		if err := conn.QueryRow(ctx, outsideWriteSQL, next).Scan(&timeline); err != nil {
			return next + 1
		}
		o.terms.acknowledged(timeline, began)
		o.mu.Lock()
		o.acked = append(o.acked, next)
		o.mu.Unlock()
		wait.For(ctx, writePause)
	}
}

// judge returns the number of acknowledged writes, and how many of them are missing on
// the node behind conn.
func (o *outsider) judge(ctx context.Context, conn *pgx.Conn) (acks, lost uint64, err error) {
	kept, err := numbersOf(ctx, conn, outsideKeptSQL)
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, n := range o.acked {
		if !kept[n] {
			lost++
		}
	}
	return uint64(len(o.acked)), lost, err
}

// breakOnUnreplicated closes a connection whose server warns that it did not wait for the
// replication of a commit. The statement succeeds, but does not count as acknowledged.
func breakOnUnreplicated(conn *pgconn.PgConn, notice *pgconn.Notice) {
	if strings.Contains(notice.Message, "synchronous replication") {
		conn.Conn().Close() //nolint:errcheck // the connection is abandoned
	}
}
