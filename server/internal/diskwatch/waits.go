package diskwatch

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// A Wait is what the sessions of a primary may be waiting for.
type Wait int

const (
	// NoWait means that each session is idle, or waits for a client, a lock or a replica.
	NoWait Wait = iota
	// MayWait means that a session may be waiting for a file.
	MayWait
	// WaitsForWAL means that a transaction waits until WAL is written.
	WaitsForWAL
)

// waitsSQL returns a Wait. The names of the wait events are those of monitoring.sgml; PostgreSQL 17 has changed their case.
// A transaction without a wait event may wait too: calls such as open and unlink have none, and with track_activities = off
// PostgreSQL 13 reports none at all (pgstat_report_wait_start in pgstat.h).
const waitsSQL = `
SELECT coalesce(max(CASE WHEN backend_xid IS NOT NULL AND lower(wait_event) IN
                              ('walwrite', 'walsync', 'walinitwrite', 'walinitsync', 'walinsert', 'walbufmapping') THEN 2 ELSE 1 END), 0)
  FROM pg_stat_activity
 WHERE (backend_xid IS NOT NULL AND wait_event IS NULL)
    OR ((backend_xid IS NOT NULL OR backend_type = 'client backend') AND wait_event_type IN ('IO', 'LWLock'))`

// ReadWait asks a primary what its sessions wait for.
func ReadWait(ctx context.Context, conn *pgx.Conn) (Wait, error) {
	var w Wait
	err := conn.QueryRow(ctx, waitsSQL).Scan(&w)
	return w, err
}
