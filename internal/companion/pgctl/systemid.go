package pgctl

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"path/filepath"
	"time"
)

// renewSystemID gives a server that was shut down cleanly a new system identifier. Companions, drivers,
// PostgreSQL and backup programs then all take it for another cluster. The steps are those of
// pg_createsubscriber (modify_subscriber_sysid in pg_createsubscriber.c): pg_resetwal replaces the WAL,
// which contains the identifier too. It loses nothing after a clean shutdown, and refuses any other state.
func (rs *restorer) renewSystemID(ctx context.Context) error {
	c, err := rs.host.ControlData(ctx)
	if err != nil {
		return err
	}
	if c.State != StateShutDown {
		return fmt.Errorf("the restored server %w: its state is %q; restore the backup again", ErrNotClean, c.State)
	}
	id := uint64(time.Now().Unix())<<32 | uint64(rand.Uint32()) // initdb puts the time into the upper half too
	var invalid error
	err = rs.user.Edit(filepath.Join(rs.data.Path(), "global", "pg_control"), func(text string) string {
		control := []byte(text)
		invalid = setSystemID(control, c.SystemID, id)
		return string(control)
	})
	if err := errors.Join(err, invalid); err != nil {
		return err
	}
	_, err = rs.tools.tool(ctx, "pg_resetwal", "--pgdata", rs.data.Path())
	return err
}

// controlSafeSize is the largest size of the data in pg_control (PG_CONTROL_MAX_SAFE_SIZE in pg_control.h).
const controlSafeSize = 512

// setSystemID replaces the system identifier in the content of pg_control, or changes nothing. In all
// versions the identifier is the first field of ControlFileData, and the last field is the CRC-32C of the
// others (pg_control.h). So the checksum is found by its value.
func setSystemID(control []byte, old, id uint64) error {
	order, table := binary.NativeEndian, crc32.MakeTable(crc32.Castagnoli)
	for at := 8; at+4 <= min(len(control), controlSafeSize) && order.Uint64(control) == old; at += 4 {
		if crc32.Checksum(control[:at], table) == order.Uint32(control[at:]) {
			order.PutUint64(control, id)
			order.PutUint32(control[at:], crc32.Checksum(control[:at], table))
			return nil
		}
	}
	return errors.New("global/pg_control is damaged, or has an unknown format")
}
