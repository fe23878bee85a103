package walarchive

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// A slot is a replication slot that retains WAL which is not archived.
type slot string

const (
	// standbySlot is temporary, so it cannot fill the disk of a standby whose companion is gone.
	standbySlot slot = "helios_archive"
	// primarySlot retains the inherited files of a primary, and exists only while there are any. It
	// outlasts the server: a shutdown checkpoint would otherwise recycle these files.
	primarySlot slot = "helios_archive_inherited"
)

// retain makes the server keep its WAL from a position on.
func (s slot) retain(ctx context.Context, conn *pgx.Conn, from wal.LSN) error {
	at, err := s.position(ctx, conn)
	switch {
	case err != nil, at == from:
		return err
	case at != 0 && at < from:
		_, err := conn.Exec(ctx, "SELECT pg_replication_slot_advance($1, $2::text::pg_lsn)", string(s), from.String())
		return err
	}
	return s.create(ctx, conn, from)
}

// takeOver makes s the only slot, and lets it retain the WAL from a position on.
func (s slot) takeOver(ctx context.Context, conn *pgx.Conn, from wal.LSN) error {
	if err := s.retain(ctx, conn, from); err != nil {
		return err
	}
	if s == primarySlot {
		return release(ctx, conn, standbySlot)
	}
	return release(ctx, conn, primarySlot)
}

// release drops those of the slots that exist.
func release(ctx context.Context, conn *pgx.Conn, slots ...slot) error {
	_, err := conn.Exec(ctx, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = ANY ($1::text[])", slots)
	return err
}

// BeforePromotion makes a standby retain all WAL that it has, unless the keeper already retains what
// is not archived. A standby may be promoted before the keeper's first round, and the checkpoint
// after the promotion recycles WAL.
func (k *Keeper) BeforePromotion(ctx context.Context, conn *pgx.Conn) error {
	var needed bool
	var size wal.SegmentSize
	err := conn.QueryRow(ctx, `SELECT current_setting('archive_mode') = 'on' AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name IN ($1, $2)),
		pg_size_bytes(current_setting('wal_segment_size'))`, string(standbySlot), string(primarySlot)).Scan(&needed, &size)
	if err != nil || !needed {
		return err
	}
	files, err := k.cfg.Server.WAL().Files()
	var oldest wal.LSN
	for name := range files {
		if _, start, err := size.Parse(name); err == nil && (oldest == 0 || start < oldest) {
			oldest = start
		}
	}
	if oldest == 0 {
		return err
	}
	return primarySlot.create(ctx, conn, oldest)
}

// position returns the position from which the slot retains WAL, or 0.
func (s slot) position(ctx context.Context, conn *pgx.Conn) (wal.LSN, error) {
	var text string
	err := conn.QueryRow(ctx, "SELECT coalesce((SELECT restart_lsn FROM pg_replication_slots WHERE slot_name = $1), '0/0')::text", string(s)).Scan(&text)
	if err != nil {
		return 0, err
	}
	return wal.ParseLSN(text)
}

// create creates or replaces the slot. With SQL, a slot begins at the last checkpoint and moves
// only forward. But a walsender puts its slot wherever its client says
// (PhysicalConfirmReceivedLocation in walsender.c). So create copies the slot of a walsender.
func (s slot) create(ctx context.Context, conn *pgx.Conn, at wal.LSN) error {
	model := s + "_new"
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
	if err := c.CreateSlot(ctx, string(model), true, false); err != nil {
		return err
	}
	if _, _, err := c.Start(ctx, string(model), id.Flush, id.Timeline, ""); err != nil {
		return err
	}
	if err := c.SendStatus(replication.Status{Write: at, Flush: at, SentAt: time.Now()}); err != nil {
		return err
	}
	moved, cancel := context.WithTimeoutCause(ctx, 5*time.Second, errors.New("the walsender has not moved its slot within 5s"))
	defer cancel()
	err = wait.Until(moved, 5*time.Millisecond, func() (bool, error) {
		now, err := model.position(ctx, conn)
		return now == at, err
	})
	if err != nil {
		return err
	}
	if err := release(ctx, conn, s); err != nil {
		return err
	}
	_, err = conn.Exec(ctx, "SELECT pg_copy_physical_replication_slot($1, $2, $3)", string(model), string(s), s == standbySlot)
	return err
}
