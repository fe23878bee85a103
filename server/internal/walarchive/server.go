package walarchive

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/restorecmd"
	"github.com/heliosdb/helios/wal"
)

// A server is what PostgreSQL reports about its archiving. Times are by its clock.
type server struct {
	now            time.Time
	standby        bool
	end            wal.LSN // end of the flushed WAL of a primary, or of the replayed WAL of a standby
	mode           string
	restoreCommand string
	archiveCommand string
	segmentSize    wal.SegmentSize
	maxWAL         int64 // max_wal_size in bytes
	slotLimit      int64 // max_slot_wal_keep_size in bytes; negative for no limit
	archiver       int   // its process ID; 0 if unknown

	archived, failed attempt // the last success and the last failure of the archiver
}

// An attempt is one try of the archiver.
type attempt struct {
	name string
	at   time.Time
}

// serverSQL reads a server. pg_stat_activity shows the archiver from PostgreSQL 14 on.
const serverSQL = `
SELECT clock_timestamp(), r.standby,
       CASE WHEN r.standby THEN coalesce(pg_last_wal_replay_lsn(), '0/0') ELSE pg_current_wal_flush_lsn() END::text,
       current_setting('archive_mode'), current_setting('restore_command'), current_setting('archive_command'),
       pg_size_bytes(current_setting('wal_segment_size')), pg_size_bytes(current_setting('max_wal_size')),
       pg_size_bytes(current_setting('max_slot_wal_keep_size')),
       coalesce((SELECT min(pid) FROM pg_stat_activity WHERE backend_type = 'archiver'), 0),
       coalesce(last_archived_wal, ''), coalesce(last_archived_time, 'epoch'),
       coalesce(last_failed_wal, ''), coalesce(last_failed_time, 'epoch')
  FROM pg_stat_archiver, (SELECT pg_is_in_recovery() AS standby) r`

func readServer(ctx context.Context, conn *pgx.Conn) (s server, err error) {
	var end string
	err = conn.QueryRow(ctx, serverSQL).Scan(&s.now, &s.standby, &end, &s.mode, &s.restoreCommand, &s.archiveCommand, &s.segmentSize, &s.maxWAL, &s.slotLimit,
		&s.archiver, &s.archived.name, &s.archived.at, &s.failed.name, &s.failed.at)
	if err != nil {
		return s, err
	}
	s.restoreCommand = restorecmd.Unwrap(s.restoreCommand)
	s.end, err = wal.ParseLSN(end)
	return s, err
}

// finishSegment makes a primary finish its segment, so that the archiver gets a new file. The
// restore point is there because pg_switch_wal does nothing in an empty segment. Neither function
// waits for a standby.
func finishSegment(ctx context.Context, conn *pgx.Conn) error {
	_, err := conn.Exec(ctx, "SELECT pg_create_restore_point('helios archive check'); SELECT pg_switch_wal()")
	return err
}
