package pgctl

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/wal"
)

// lastRecordReach is how far before a position [Instance.RecordsEndAt] looks for the record that ends there.
const lastRecordReach = 64 << 20

// RecordsEndAt reports whether the last complete record of a timeline in pg_wal ends exactly at a position. The
// server may be running. The result is false if that record is not found, so missing WAL never passes for the end.
func (i *Instance) RecordsEndAt(ctx context.Context, at wal.Position) (bool, error) {
	c, err := i.ControlData(ctx)
	if err != nil {
		return false, err
	}
	dir := i.reader.openWAL(c)
	defer dir.Close() //nolint:errcheck // only read
	history, err := historyOf(dir, at.Timeline)
	if err != nil {
		return false, i.failed(err)
	}
	c.Redo = max(c.Redo, at.LSN-min(at.LSN, lastRecordReach))
	end, err := scanLog(ctx, dir, c, history, at.Timeline)
	return err == nil && end.LSN == at.LSN, i.failed(err)
}

// eraseTornRecord makes the WAL of a stopped server end cleanly, if its complete records end at the fork. The beginning of a
// record may follow there. Earlier minor versions, such as 13.16, would wait for its rest on the new timeline, also after a
// restart: they read a page again until its header is valid (XLogPageRead in xlog.c).
//
// It clears the record's length, which is its first field (XLogRecord in xlogrecord.h).
func (rw *rewinder) eraseTornRecord(ctx context.Context, r Rejoined) error {
	end := r.Was.Position
	if end.LSN != r.Fork {
		return nil
	}
	c, err := rw.host.ControlData(ctx)
	if err != nil {
		return err
	}
	const longPageHeader, shortPageHeader = 40, 24          // SizeOfXLogLongPHD and SizeOfXLogShortPHD in xlog_internal.h
	offset := int64(end.LSN - c.SegmentSize.Start(end.LSN)) //nolint:gosec // less than a segment
	switch {
	case offset == 0:
		offset += longPageHeader
	case end.LSN == end.LSN.PageStart():
		offset += shortPageHeader
	}
	f, err := os.OpenFile(filepath.Join(rw.pgWAL.Path(), c.SegmentSize.Name(end.Timeline, end.LSN)), os.O_RDWR, 0)
	if err != nil {
		return disk.IgnoreGone(err)
	}
	var length, zero [4]byte
	if _, err = f.ReadAt(length[:], offset); err == nil && length != zero {
		_, err = f.WriteAt(zero[:], offset)
		err = errors.Join(err, f.Sync())
	} else if errors.Is(err, io.EOF) { // the file is shorter than a segment
		err = nil
	}
	return errors.Join(err, f.Close())
}
