package standalone

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
	"github.com/heliosdb/helios/wal/relay"
)

const (
	// dryAfter is the time without new WAL after which a replica no longer counts as a source.
	dryAfter  = 10 * time.Second
	flowEvery = time.Second
)

// A flowWatch notices that the tracker is connected, but cut off from the primary. The relay then streams from a replica,
// which keeps the connection open without sending WAL. A replication connection cannot tell whether that replica has a primary.
type flowWatch struct {
	cfg   Config
	relay *relay.Relay
	dry   atomic.Bool // the source is a replica, and no WAL has arrived for dryAfter

	// Only run uses these.
	head      wal.LSN
	movedAt   time.Time // when head last changed
	toPrimary time.Time // the start of the last connection that is known to lead to a primary
}

func (w *flowWatch) run(ctx context.Context) {
	w.movedAt = time.Now()
	wait.Every(ctx, flowEvery, func() { w.check(ctx) })
}

func (w *flowWatch) check(ctx context.Context) {
	s := w.relay.Status()
	if s.Head != w.head {
		w.head, w.movedAt = s.Head, time.Now()
		w.dry.Store(false)
	}
	// A primary becomes a replica only by a restart, which ends the connection. A replica can be promoted at any time.
	if !s.Connected || time.Since(w.movedAt) < dryAfter || s.Since.Equal(w.toPrimary) {
		return
	}
	isReplica, err := w.isReplica(ctx, s.Source)
	if err != nil {
		return // the next check asks again
	}
	if !isReplica {
		w.toPrimary = s.Since
	}
	if was := w.dry.Swap(isReplica); isReplica && !was {
		w.cfg.Log.WarnContext(ctx, "the tracker reaches no primary, and a replica sends no WAL", "node", s.Source)
	}
}

// isReplica asks the server at addr over a new connection.
func (w *flowWatch) isReplica(ctx context.Context, addr string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	source := w.cfg.Source
	if w.cfg.Renew != nil { // the password may have changed since the start
		if renewed, err := w.cfg.Renew(); err == nil {
			source = renewed
		}
	}
	at := slices.IndexFunc(source, func(c *pgconn.Config) bool { return relay.Address(c) == addr })
	if at < 0 {
		return false, fmt.Errorf("%s is no longer among the sources", addr)
	}
	client, err := replication.Connect(ctx, source[at])
	if err != nil {
		return false, err
	}
	defer client.Close() //nolint:errcheck // the answer is all
	id, err := client.Identify(ctx)
	return id.InRecovery, err
}
