package walarchive

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/replication"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// slotName is the replication slot that retains WAL which is not archived. It is temporary, so it
// cannot fill the disk of a server whose companion is gone.
const slotName = "helios_archive"

// retain makes the server keep its WAL from a position on, as long as the session of conn lasts.
func retain(ctx context.Context, conn *pgx.Conn, from wal.LSN) error {
	at, err := slotPosition(ctx, conn, slotName)
	switch {
	case err != nil, at == from:
		return err
	case at != 0 && at < from:
		_, err := conn.Exec(ctx, "SELECT pg_replication_slot_advance($1, $2::text::pg_lsn)", slotName, from.String())
		return err
	}
	return createSlot(ctx, conn, from)
}

// release drops the slot if there is one.
func release(ctx context.Context, conn *pgx.Conn) error {
	_, err := conn.Exec(ctx, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1", slotName)
	return err
}

// slotPosition returns the position from which a slot retains WAL, or 0.
func slotPosition(ctx context.Context, conn *pgx.Conn, slot string) (wal.LSN, error) {
	var text string
	err := conn.QueryRow(ctx, "SELECT coalesce((SELECT restart_lsn FROM pg_replication_slots WHERE slot_name = $1), '0/0')::text", slot).Scan(&text)
	if err != nil {
		return 0, err
	}
	return wal.ParseLSN(text)
}

// createSlot creates or replaces the slot. With SQL, a slot begins at the last checkpoint and moves
// only forward. But a walsender puts its slot wherever its client says
// (PhysicalConfirmReceivedLocation in walsender.c). So createSlot copies the slot of a walsender.
func createSlot(ctx context.Context, conn *pgx.Conn, at wal.LSN) error {
	const model = slotName + "_new"
	cfg := conn.Config().Config
	cfg.RuntimeParams["application_name"] = "helios archive" // with the name of the commit gate, commits would wait for it
	c, err := replication.Connect(ctx, &cfg)
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // this drops its slot
	id, err := c.Identify(ctx)
	if err != nil {
		return err
	}
	if err := c.CreateSlot(ctx, model, true, false); err != nil {
		return err
	}
	if _, _, err := c.Start(ctx, model, id.Flush, id.Timeline, ""); err != nil {
		return err
	}
	if err := c.SendStatus(replication.Status{Write: at, Flush: at, SentAt: time.Now()}); err != nil {
		return err
	}
	moved, cancel := context.WithTimeoutCause(ctx, 5*time.Second, errors.New("the walsender has not moved its slot within 5s"))
	defer cancel()
	err = wait.Until(moved, 5*time.Millisecond, func() (bool, error) {
		now, err := slotPosition(ctx, conn, model)
		return now == at, err
	})
	if err != nil {
		return err
	}
	if err := release(ctx, conn); err != nil {
		return err
	}
	_, err = conn.Exec(ctx, "SELECT pg_copy_physical_replication_slot($1, $2, true)", model, slotName)
	return err
}
