package catalog

import (
	"testing"

	"github.com/heliosdb/helios/internal/tracker"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/wal"
)

// After the cluster was put back to a snapshot, a table may get a new file at a position before the old look-up.
func TestFilesHoldOnlyForTheStreamOfTheirLookUp(t *testing.T) {
	c := New(nil, Config{Functions: router.NewCatalog(nil, nil)})
	c.wakeForFiles <- struct{}{} // so that no look-up begins
	first, second := &tracker.Positions{Timeline: 1}, &tracker.Positions{Timeline: 1}
	c.Classify("TABLE orders", false)
	for _, e := range c.names {
		e.known, e.fact = true, shop().fact(e.name)
		e.files.Store(&nameFiles{at: wal.Position{Timeline: 1, LSN: 1000}, stream: first})
	}
	c.reclassifyLocked()
	for stream, want := range map[*tracker.Positions]bool{first: true, second: false} {
		if _, known := c.LastCommit(c.Classify("TABLE orders", false), stream, 1); known != want {
			t.Errorf("LastCommit with the stream of the look-up %v: known = %v, want %v", stream == first, known, want)
		}
	}
}
