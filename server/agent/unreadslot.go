package agent

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/wal"
)

// unreadSlot is a temporary slot on the primary that retains the WAL that its relay has not read. Only
// commits wait for the relay, so a large transaction can be far ahead of it. If a checkpoint removed
// that WAL, every standby would need a new clone.
const unreadSlot = "helios_unread"

// unreadSQL returns whether the slot is wanted, whether this session has it, and the oldest position that
// it may retain. It retains at most max_wal_size, so that a slow relay does not fill the disk. It is not
// wanted where wal_keep_size keeps as much. Nor is it wanted with a lower max_slot_wal_keep_size: a
// checkpoint would end the session to invalidate it (InvalidatePossiblyObsoleteSlot in PostgreSQL's slot.c).
const unreadSQL = `SELECT keep < most AND (fuse < 0 OR fuse >= most),
	EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1 AND active_pid = pg_backend_pid()),
	greatest(pg_current_wal_lsn() - '0/0' - most, 0)::bigint
	FROM pg_size_bytes(current_setting('wal_keep_size')) keep, pg_size_bytes(current_setting('max_wal_size')) most,
		pg_size_bytes(current_setting('max_slot_wal_keep_size')) fuse`

// keepUnread creates, advances or drops unreadSlot. The parameter read is the end of the relay's WAL.
func keepUnread(ctx context.Context, conn *pgx.Conn, read wal.LSN) error {
	var wanted, has bool
	var oldest uint64
	err := conn.QueryRow(ctx, unreadSQL, unreadSlot).Scan(&wanted, &has, &oldest)
	switch {
	case err != nil:
	case wanted && has:
		_, err = conn.Exec(ctx, `SELECT pg_replication_slot_advance(slot_name, $2::text::pg_lsn) FROM pg_replication_slots
			WHERE slot_name = $1 AND restart_lsn < $2::text::pg_lsn`, unreadSlot, max(read, wal.LSN(oldest)).String())
	case wanted: // an ending session may still have the slot; two slots stay free for clones
		_, err = conn.Exec(ctx, `SELECT pg_create_physical_replication_slot($1, true, true)
			WHERE (SELECT count(*) + 2 < current_setting('max_replication_slots')::int AND count(*) FILTER (WHERE slot_name = $1) = 0
				FROM pg_replication_slots)`, unreadSlot)
	case has:
		_, err = conn.Exec(ctx, "SELECT pg_drop_replication_slot($1)", unreadSlot)
	}
	return err
}
