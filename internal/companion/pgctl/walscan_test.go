package pgctl

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestTheWALIsReadOnceWhileItsFilesAreUnchanged(t *testing.T) {
	tier.CI(t)
	ctx, i := started(t, newInstance(t, "n1"))
	run(ctx, t, i, "CHECKPOINT")
	run(ctx, t, i, "CREATE TABLE big AS SELECT generate_series(1, 100000)")
	ok(t, i.Kill())
	end := walEndOf(ctx, t, i)
	c, err := i.ControlData(ctx)
	ok(t, err)
	segment := filepath.Join(i.Dir(), "pg_wal", c.SegmentSize.Name(end.Timeline, end.LSN-1))
	age := func(d time.Duration) { ok(t, os.Chtimes(segment, time.Time{}, time.Now().Add(-d))) }

	age(time.Hour)
	walEndOf(ctx, t, i)
	first := i.Scan()
	if first.Active || first.Done < 4<<20 || first.Most < first.Done {
		t.Errorf("Scan = %+v, want one that has ended after more than 4 MB", first)
	}
	if again := walEndOf(ctx, t, i); again != end || i.Scan() != first {
		t.Errorf("WALEnd = %v after the scan %+v, want %v without a new scan", again, i.Scan(), end)
	}

	file, err := os.OpenFile(segment, os.O_WRONLY, 0)
	ok(t, err)
	defer file.Close()
	_, err = file.WriteAt([]byte("damaged!"), int64((end.LSN-16)%(16<<20)))
	ok(t, err)
	if now := walEndOf(ctx, t, i); now.LSN >= end.LSN {
		t.Errorf("WALEnd after a change of the last record = %v, want less than %v", now, end)
	}
}
