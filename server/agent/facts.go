package agent

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/wal"
)

// facts are what the server reports about itself.
type facts struct {
	Recovery  bool
	Timeline  wal.Timeline // timeline of the WAL that the server writes or has received
	LSN       wal.LSN      // end of the flushed WAL
	Replay    wal.LSN      // end of the replayed WAL of a standby
	SystemID  uint64
	StartedAt time.Time
	Receiver  bool   // the server is a standby and its walreceiver is streaming
	Host      string // host of the walreceiver's upstream
	Port      int
	Paused    bool      // replay was paused by a user
	Replaying bool      // the server is a standby that may have WAL after LSN in its files: see factsSQL
	Gate      string    // the value of synchronous_standby_names that is in effect
	Loaded    time.Time // when the server last read its configuration files

	Delay     string        // recovery_min_apply_delay with its unit; "" if it is 0
	ReplayAge time.Duration // age of the last commit that a standby has replayed, or of its last restartpoint
	Unnoticed bool          // Timeline and LSN describe WAL in a standby's files that the server does not know: see standIn
}

func (f facts) position() wal.Position { return wal.Position{Timeline: f.Timeline, LSN: f.LSN} }

// factsSQL reads all facts in one statement. After a restart, a standby first replays all WAL in
// pg_wal, and only then requests a walreceiver (RequestXLogStreaming in walreceiverfuncs.c). Before
// this request, the received position is NULL, and the replayed position counts. The timeline is
// that of the received WAL, since the control file may still have an older one.
const factsSQL = `
SELECT r.recovery,
       CASE WHEN r.recovery
            THEN greatest((SELECT received_tli FROM pg_stat_wal_receiver), (pg_control_checkpoint()).timeline_id, (pg_control_recovery()).min_recovery_end_timeline)
            ELSE ('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int END::bigint,
       CASE WHEN r.recovery THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn(), '0/0') ELSE pg_current_wal_flush_lsn() END::text,
       CASE WHEN r.recovery THEN coalesce(pg_last_wal_replay_lsn(), '0/0') ELSE pg_current_wal_flush_lsn() END::text,
       (pg_control_system()).system_identifier::text,
       pg_postmaster_start_time(),
       coalesce((SELECT status = 'streaming' FROM pg_stat_wal_receiver), false),
       coalesce((SELECT sender_host FROM pg_stat_wal_receiver), ''),
       coalesce((SELECT sender_port FROM pg_stat_wal_receiver), 0),
       CASE WHEN r.recovery THEN pg_is_wal_replay_paused() ELSE false END,
       current_setting('synchronous_standby_names'),
       r.recovery AND pg_last_wal_receive_lsn() IS NULL,
       pg_conf_load_time(),
       coalesce(nullif(current_setting('recovery_min_apply_delay'), '0'), ''),
       CASE WHEN r.recovery THEN greatest(clock_timestamp() - coalesce(pg_last_xact_replay_timestamp(), (pg_control_checkpoint()).checkpoint_time), '1 ms') ELSE '0' END
  FROM (SELECT pg_is_in_recovery() AS recovery) r`

// readFacts queries the server.
func readFacts(ctx context.Context, conn *pgx.Conn) (facts, error) {
	var f facts
	var timeline int64
	var lsn, replay, system string
	err := conn.QueryRow(ctx, factsSQL).Scan(&f.Recovery, &timeline, &lsn, &replay, &system, &f.StartedAt, &f.Receiver, &f.Host, &f.Port, &f.Paused, &f.Gate, &f.Replaying, &f.Loaded,
		&f.Delay, &f.ReplayAge)
	if err != nil {
		return facts{}, err
	}
	f.Timeline = wal.Timeline(timeline) //nolint:gosec // 32 bits
	// The statement does not find the timeline of a standby that receives nothing.
	if f.Recovery && !f.Receiver {
		on, err := replayed(ctx, conn)
		if err != nil {
			return facts{}, err
		}
		f.Timeline = max(f.Timeline, on)
	}
	f.LSN, err = wal.ParseLSN(lsn)
	if err != nil {
		return facts{}, err
	}
	f.Replay, err = wal.ParseLSN(replay)
	if err != nil {
		return facts{}, err
	}
	var signed int64 // bigint has a sign, and the identifier uses all 64 bits
	if _, err := fmt.Sscan(system, &signed); err != nil {
		return facts{}, err
	}
	f.SystemID = uint64(signed) //nolint:gosec // the same bits
	return f, nil
}

// replayed returns the timeline of a standby that receives nothing. Only a walsender knows it. The
// control file has the timeline only after the next restartpoint; until then, a standby that has
// changed to a new timeline would look as if it had diverged.
func replayed(ctx context.Context, conn *pgx.Conn) (wal.Timeline, error) {
	c, err := replication.Connect(ctx, &conn.Config().Config)
	if err != nil {
		return 0, err
	}
	defer c.Close() //nolint:errcheck // it was only queried
	id, err := c.Identify(ctx)
	return id.Timeline, err
}

// received returns what a standby has flushed and replayed.
func received(ctx context.Context, conn *pgx.Conn) (flushed, replayed wal.LSN, err error) {
	var f, r string
	err = conn.QueryRow(ctx, "SELECT greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn(), '0/0')::text, coalesce(pg_last_wal_replay_lsn(), '0/0')::text").Scan(&f, &r)
	if err != nil {
		return 0, 0, err
	}
	if flushed, err = wal.ParseLSN(f); err != nil {
		return 0, 0, err
	}
	replayed, err = wal.ParseLSN(r)
	return flushed, replayed, err
}
