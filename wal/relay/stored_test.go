package relay

import (
	"bytes"
	"encoding/json"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/stored"
	"github.com/heliosdb/helios/wal"
)

// A storedSpool is a spool written by an earlier release: one complete segment and the
// beginning of the next, in which timeline 2 starts.
type storedSpool struct {
	dir     string
	status  Status // status of the relay that wrote the spool, shortly before it stopped
	history []byte // history file of timeline 2
	wal     []byte // WAL in the spool, which begins at status.Spool.Oldest
}

func openStoredSpool(t *testing.T, files string) storedSpool {
	t.Helper()
	s := storedSpool{dir: stored.Unpack(t, filepath.Join(files, "spool.tar.gz"))}
	read := func(name string) []byte { return must.ReadFile(t, name) }
	must.OK(t, json.Unmarshal(read(filepath.Join(files, "status.json")), &s.status))
	s.history = read(filepath.Join(s.dir, "00000002.history"))
	segments, err := filepath.Glob(filepath.Join(s.dir, "0000000[12]????????????????*"))
	if err != nil || len(segments) != 3 {
		t.Fatalf("the spool has the segments %v, %v; want a complete one and a partial one of each timeline", segments, err)
	}
	s.wal = slices.Concat(read(segments[0]), read(segments[2]))
	return s
}

// continues returns a source that has only the WAL after the end of the spool.
func (s storedSpool) continues(t *testing.T, n *memNet) *origin {
	t.Helper()
	end := s.status.Spool.Oldest + wal.LSN(len(s.wal))
	o := newOrigin(t, n, 2, string(bytes.TrimSpace(s.history)))
	o.set(func() { o.b.identity.System, o.b.files[2], o.oldest, o.flush = s.status.System, s.history, end, end })
	return o
}

func TestRelayContinuesSpoolOfEarlierRelease(t *testing.T) {
	stored.Each(t, func(t *testing.T, files string) {
		old := openStoredSpool(t, files)
		synctest.Test(t, func(t *testing.T) {
			n := newMemNet()
			o := old.continues(t, n)
			end := o.head()
			r := runRelay(t, n, func(c *Config) { c.SpoolDir, c.Acknowledge = old.dir, Policy{Mode: ConfirmReceipt} }, o)
			s := newStandby(t, n, r.addr, "old", wal.Position{Timeline: 1, LSN: old.status.Spool.Oldest})
			await(t, "the standby has the spool's WAL", s.has(2, end))
			if !bytes.Equal(s.data, old.wal) {
				t.Error("the standby's WAL differs from the spool's files")
			}
			if at := r.Status().Slots["archive"]; at == 0 || at != old.status.Slots["archive"] {
				t.Errorf("the slot is at %s, want %s", at, old.status.Slots["archive"])
			}
			head := o.write(100_000)
			await(t, "new WAL at the standby", s.has(2, head))
			await(t, "new WAL in the spool", func() bool { return r.Status().Spool.Flushed == head })
			if got, want := s.data[len(old.wal):], content(o.b, o.salt, end, 100_000); !bytes.Equal(got, want) {
				t.Error("the standby's WAL differs from what the source sent")
			}
			if oldest := r.Status().Spool.Oldest; oldest != old.status.Spool.Oldest {
				t.Errorf("the spool begins at %s, want %s", oldest, old.status.Spool.Oldest)
			}
		})
	})
}
