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
	// Rescued is wal.Archive.Rescued, with blanks between the spans.
	Rescued string `json:"rescued,omitempty"`
}

// A recordFile stores a record. It is safe for concurrent use.
type recordFile struct {
	path string

	saving sync.Mutex // held during a change, so that readers do not wait for the disk
	saved  record     // guarded by saving

	mu  sync.Mutex
	now record
}

// openRecordFile reads the record. If that fails, the record is empty: the other nodes have the same
// knowledge, and without any, a new primary archives more files than necessary.
func openRecordFile(path string) *recordFile {
	f := &recordFile{path: path}
	if text, err := os.ReadFile(path); err != nil || json.Unmarshal(text, &f.now) != nil {
		f.now = record{}
	}
	f.saved = f.now
	return f
}

func (f *recordFile) get() record {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.now
}

// change edits the record. The change takes effect even if it cannot be saved.
func (f *recordFile) change(edit func(*record)) error {
	f.saving.Lock()
	defer f.saving.Unlock()
	next := f.get()
	edit(&next)
	f.mu.Lock()
	f.now = next
	f.mu.Unlock()
	if next == f.saved {
		return nil
	}
	text, err := json.Marshal(next)
	if err != nil {
		return err
	}
	if err := durable.Replace(f.path, append(text, '\n'), 0o600); err != nil {
		return err
	}
	f.saved = next
	return nil
}
