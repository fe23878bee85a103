package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/relay/walfile"
	"github.com/heliosdb/helios/wal"
)

// walFiles reads evidence about a server's WAL from its data directory. It needs no running server,
// so a primary is checked before it writes anything. It is safe for concurrent use.
type walFiles struct {
	dataDir string
	size    atomic.Uint64 // segment size; 0 if it is not known
}

func (w *walFiles) dir() string { return filepath.Join(w.dataDir, "pg_wal") }

// segmentSize returns the size of the segments; 0 if there are none.
func (w *walFiles) segmentSize() wal.SegmentSize {
	if w.size.Load() == 0 {
		w.size.Store(uint64(walfile.SegmentSizeIn(w.dir())))
	}
	return wal.SegmentSize(w.size.Load())
}

// tail reads the last WAL before p.
func (w *walFiles) tail(p wal.Position) (walfile.Tail, error) {
	size := w.segmentSize()
	if size == 0 {
		return walfile.Tail{}, walfile.ErrNoTail
	}
	return walfile.ReadTail(w.dir(), size, p)
}

// history returns the history of timeline t; nil if there is none.
func (w *walFiles) history(t wal.Timeline) wal.History {
	if t <= 1 {
		return nil
	}
	file, _ := os.ReadFile(filepath.Join(w.dir(), t.HistoryFile())) // a missing file is an empty history
	h, _ := wal.ParseHistory(t, file)                               // and so is an invalid one
	return h
}

// began returns the switch point of timeline t; 0 if it is not known.
func (w *walFiles) began(t wal.Timeline) wal.LSN {
	at, _ := w.history(t).Begin(t)
	return at
}

// mark returns the mark of flushed WAL that ends at p; zero if there is none. Up to the switch point,
// the file of a new timeline may be incomplete: a standby receives it from the start of the segment.
func (w *walFiles) mark(p wal.Position, began wal.LSN) failover.Mark {
	if p.LSN <= began {
		return failover.Mark{}
	}
	tail, err := w.tail(p)
	if err != nil {
		return failover.Mark{}
	}
	return failover.Mark{Position: p, Sum: tail.Sum()}
}

// lacks returns why the WAL of a server on timeline own does not contain all marks, or "" if it does.
// A mark that the server has removed as old, or cannot read, counts as contained.
func (w *walFiles) lacks(marks []failover.Mark, own wal.Timeline) string {
	for _, m := range marks {
		tail, err := w.tail(m.Position)
		// With archiving, a promotion renames the last segment of the old timeline. The first one of the
		// new timeline begins with a copy (CleanupAfterArchiveRecovery in xlog.c).
		if errors.Is(err, walfile.ErrNoTail) && own > m.Position.Timeline {
			tail, err = w.tail(wal.Position{Timeline: own, LSN: m.Position.LSN})
		}
		has := err != nil || tail.Sum() == m.Sum
		if errors.Is(err, walfile.ErrNoTail) {
			size := wal.SegmentSize(w.size.Load())
			has = size != 0 && walfile.HasWALAfter(w.dir(), size, m.Position)
		}
		if own > m.Position.Timeline && w.history(own).Holds(m.Position, own) == wal.Lost {
			has = false // the file of the older timeline may have WAL after the switch point
		}
		if !has {
			return fmt.Sprintf("it lacks WAL that %s has flushed, up to %s: its data was replaced or put back to an earlier state", m.Node, m.Position)
		}
	}
	return ""
}

// major returns the major version of the data; 0 if there is none.
func (w *walFiles) major() int {
	text, _ := os.ReadFile(filepath.Join(w.dataDir, "PG_VERSION")) // there may be no data
	major, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	return major
}

// differsFrom reports whether the server at cfg lacks the local WAL before p, or has other WAL there.
// The timeline of p must be in that server's history up to p. If either server has removed this WAL,
// there is no difference to find.
func (w *walFiles) differsFrom(ctx context.Context, cfg *pgconn.Config, p wal.Position) (bool, error) {
	mine, err := w.tail(p)
	if err != nil {
		return false, nil // there is nothing to compare
	}
	client, err := replication.Connect(ctx, cfg)
	if err != nil {
		return false, err
	}
	defer client.Close()                                      //nolint:errcheck // it was only read
	defer context.AfterFunc(ctx, func() { client.Close() })() //nolint:errcheck // ends a read that waits
	id, err := client.Identify(ctx)
	if err != nil || (id.Timeline == p.Timeline && id.Flush < mine.Start+wal.LSN(len(mine.Data))) {
		return err == nil, err
	}
	theirs, err := readWAL(ctx, client, wal.Position{Timeline: p.Timeline, LSN: mine.Start}, len(mine.Data))
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && refusal.Code == "58P01" { // "has already been removed"
		return false, nil
	}
	return err == nil && string(theirs) != string(mine.Data), err
}

// readWAL reads n bytes of a server's WAL, or fewer if the timeline ends before.
func readWAL(ctx context.Context, client *replication.Client, from wal.Position, n int) ([]byte, error) {
	started, _, err := client.Start(ctx, "", from.LSN, from.Timeline, "")
	data := make([]byte, 0, n)
	for err == nil && started && len(data) < n {
		var e replication.Event
		if e, err = client.Next(); err != nil || e.Kind == replication.KindEnd {
			break
		}
		if e.Kind == replication.KindData {
			have := len(data)
			data = data[:min(n, have+e.Size)]
			_, err = io.ReadFull(client, data[have:])
		}
	}
	return data, err
}
