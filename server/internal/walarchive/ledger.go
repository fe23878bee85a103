package walarchive

import (
	"encoding/json"
	"os"
	"sync"

	"github.com/heliosdb/helios/internal/durable"
	"github.com/heliosdb/helios/wal"
)

// A record is what a keeper knows across restarts.
type record struct {
	SystemID    uint64          `json:"system_id,string"`
	SegmentSize wal.SegmentSize `json:"segment_size"`
	Complete    wal.Position    `json:"complete"` // see wal.Archive
	Archived    wal.Position    `json:"archived"` // see wal.Archive
	// Demoted is set when the server is no longer the primary of Archived.Timeline. From then on, a
	// file that is marked as done may not be archived.
	Demoted bool `json:"demoted,omitempty"`
}

// A ledger stores a record. It is safe for concurrent use.
type ledger struct {
	path string

	saving sync.Mutex // held during a change, so that readers do not wait for the disk
	saved  record     // guarded by saving

	mu  sync.Mutex
	now record
}

// openLedger reads the record. If that fails, the record is empty: the other nodes have the same
// knowledge, and without any, a new primary archives more files than necessary.
func openLedger(path string) *ledger {
	l := &ledger{path: path}
	if text, err := os.ReadFile(path); err != nil || json.Unmarshal(text, &l.now) != nil {
		l.now = record{}
	}
	l.saved = l.now
	return l
}

func (l *ledger) get() record {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.now
}

// change edits the record. The change takes effect even if it cannot be saved.
func (l *ledger) change(edit func(*record)) error {
	l.saving.Lock()
	defer l.saving.Unlock()
	next := l.get()
	edit(&next)
	l.mu.Lock()
	l.now = next
	l.mu.Unlock()
	if next == l.saved {
		return nil
	}
	text, err := json.Marshal(next)
	if err != nil {
		return err
	}
	if err := durable.Replace(l.path, append(text, '\n'), 0o600); err != nil {
		return err
	}
	l.saved = next
	return nil
}
