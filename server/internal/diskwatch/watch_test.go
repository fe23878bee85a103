package diskwatch

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/wal"
)

// A machine has one disk for all volumes of a Watch, in fake time.
type machine struct {
	*Watch
	began     time.Time
	flushTime time.Duration // of one test
	failure   error
	moves     bool // the device completes other writes
	flushes   atomic.Int64
}

func startMachine(t *testing.T, m *machine) *machine {
	m.Watch, m.began = New("", ""), time.Now()
	ctx, stop := context.WithCancel(t.Context())
	for _, v := range []*volume{m.wal, m.data, m.state} {
		v.flush = func() error {
			m.flushes.Add(1)
			select {
			case <-time.After(m.flushTime):
			case <-ctx.Done():
			}
			return m.failure
		}
		v.written = func() uint64 {
			if m.moves {
				return uint64(time.Since(m.began))
			}
			return 7
		}
	}
	var running sync.WaitGroup
	running.Go(func() { m.Run(ctx) })
	t.Cleanup(func() {
		stop()
		running.Wait()
	})
	return m
}

// observe calls look once a second, and returns the last result.
func (m *machine) observe(seconds int, look func(now time.Duration) Condition) (last Condition) {
	for range seconds {
		time.Sleep(time.Second)
		synctest.Wait()
		last = look(time.Since(m.began))
	}
	return last
}

func TestOnlyAPrimaryThatCannotCommitIsStalled(t *testing.T) {
	for name, tt := range map[string]struct {
		machine  *machine
		wait     Wait
		walMoves bool
		want     Condition
		writes   bool
	}{
		"commits wait for the WAL":           {machine: &machine{flushTime: time.Hour}, wait: WaitsForWAL, want: Condition{CommitsWait: true, Stall: 38 * time.Second}},
		"writes wait for a table's file":     {machine: &machine{flushTime: time.Hour}, wait: MayWait, want: Condition{CommitsWait: true, Stall: 37 * time.Second}, writes: true},
		"idle, or commits wait for replicas": {machine: &machine{flushTime: time.Hour}, wait: NoWait},
		"a long statement on a good disk":    {machine: &machine{flushTime: time.Millisecond}, wait: MayWait, writes: true},
		"a long statement on a slow disk":    {machine: &machine{flushTime: 4 * time.Second}, wait: MayWait, writes: true},
		"a full disk answers at once":        {machine: &machine{failure: syscall.ENOSPC}, wait: MayWait, writes: true},
		"the WAL moves slowly":               {machine: &machine{flushTime: time.Hour}, wait: WaitsForWAL, walMoves: true},
		"the disk is busy with a checkpoint": {machine: &machine{flushTime: time.Hour, moves: true}, wait: WaitsForWAL, want: Condition{CommitsWait: true}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := startMachine(t, tt.machine)
				got := m.observe(40, func(now time.Duration) Condition {
					flushed := wal.Position{Timeline: 1, LSN: 100}
					if tt.walMoves {
						flushed.LSN += wal.LSN(now / (4 * time.Second))
					}
					return m.Primary(now, flushed, func() Wait { return tt.wait })
				})
				if writes := m.flushes.Load() > 0; got != tt.want || writes != tt.writes {
					t.Errorf("after 40s: %+v, has written: %v; want %+v and %v", got, writes, tt.want, tt.writes)
				}
			})
		})
	}
}

func TestAStallLastsWhenTheServerNoLongerTellsItsWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startMachine(t, &machine{flushTime: time.Hour})
		var got Condition
		for _, wait := range []Wait{WaitsForWAL, MayWait} {
			got = m.observe(10, func(now time.Duration) Condition {
				return m.Primary(now, wal.Position{Timeline: 1, LSN: 100}, func() Wait { return wait })
			})
		}
		if want := (Condition{CommitsWait: true, Stall: 18 * time.Second}); got != want {
			t.Errorf("after 20s: %+v, want %+v", got, want)
		}
	})
}

func TestAStandbyShowsForHowLongItsDiskHasWorked(t *testing.T) {
	for name, tt := range map[string]struct {
		machine *machine
		want    Condition
	}{
		"good":    {&machine{flushTime: time.Millisecond}, Condition{Works: 19 * time.Second}},
		"slow":    {&machine{flushTime: 1500 * time.Millisecond}, Condition{Works: 18 * time.Second}},
		"hanging": {&machine{flushTime: time.Hour}, Condition{Stall: 20 * time.Second}},
		"full":    {&machine{failure: syscall.ENOSPC}, Condition{}},
		// The test has just ended, as it does at the end of a shared stall.
		"thawed": {&machine{flushTime: 19500 * time.Millisecond}, Condition{Works: time.Second}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := startMachine(t, tt.machine)
				if got := m.observe(21, m.Standby); got != tt.want {
					t.Errorf("after 21s: %+v, want %+v", got, tt.want)
				}
			})
		})
	}
}

func TestATestLeavesNoFileAndFollowsNoLink(t *testing.T) {
	dir, other := t.TempDir(), filepath.Join(t.TempDir(), "other")
	must.OK(t, os.WriteFile(other, []byte("kept"), 0o600))
	must.OK(t, os.Symlink(other, filepath.Join(dir, testFile)))
	must.OK(t, flushFile(dir))
	entries, err := os.ReadDir(dir)
	must.OK(t, err)
	if text, _ := os.ReadFile(other); len(entries) != 0 || string(text) != "kept" {
		t.Errorf("the directory has %v, and the target of the link has %q; want no file and %q", entries, text, "kept")
	}
}
