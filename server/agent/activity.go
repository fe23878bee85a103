package agent

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

// An activity measures the transactions per second and the connections of a server.
type activity struct {
	count int64         // at the last reading
	at    time.Duration // of the last reading; 0 before the first
	rate  *float64      // between the last two readings; nil if it is not known. Reports share it

	version                     string // of the server, without the packager's suffix
	connections, maxConnections int
	reserved                    int // connections that ordinary roles cannot use
}

// isFull reports whether an ordinary role is refused (InitPostgres in postinit.c). The session that has counted is left out.
func (m *activity) isFull() bool {
	return m.maxConnections > 0 && m.connections-1 >= m.maxConnections-m.reserved
}

// activitySQL counts the transactions and connections of all databases. Before PostgreSQL 15 it waits for the
// statistics collector (backend_read_statsfile in pgstat.c), so it must not be part of a health check.
const activitySQL = `
SELECT sum(pg_stat_get_db_xact_commit(oid) + pg_stat_get_db_xact_rollback(oid))::bigint,
       (SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'),
       current_setting('max_connections')::int,
       current_setting('superuser_reserved_connections')::int + coalesce(current_setting('reserved_connections', true)::int, 0),
       split_part(current_setting('server_version'), ' ', 1)
  FROM pg_database`

// add records a reading. The count sinks after a crash, a reset of the statistics and DROP DATABASE.
func (m *activity) add(count int64, at time.Duration) {
	m.rate = nil
	if span := at - m.at; m.at != 0 && count >= m.count && span > 0 && span < 4*sessionInterval {
		m.rate = new(float64(count-m.count) / span.Seconds())
	}
	m.count, m.at = count, at
}

// measureActivity reads the numbers of transactions and connections.
func (ck *checks) measureActivity(ctx context.Context, conn *pgx.Conn) {
	var count int64
	var connections, maxConnections, reserved int
	var version string
	err := conn.QueryRow(ctx, activitySQL).Scan(&count, &connections, &maxConnections, &reserved, &version)
	ck.mu.Lock()
	defer ck.mu.Unlock()
	if err != nil {
		ck.condition.activity = activity{}
		return
	}
	m := &ck.condition.activity
	m.add(count, ck.clock())
	m.version, m.connections, m.maxConnections, m.reserved = version, connections, maxConnections, reserved
}
