package pgctl

import (
	"context"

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
