package front

import (
	"fmt"
	"strings"

	"github.com/heliosdb/helios/wal"
)

// A Proof is the way in which a replica shows that it has a commit.
type Proof uint8

// The proofs, from the best to the worst.
const (
	// ByWAL compares WAL positions.
	ByWAL Proof = iota
	// ByXID needs no WAL function. All commits that a server shows have IDs below the xmax of its snapshot. A replica
	// whose xmin is at least as high has replayed their end. Both numbers take the place of WAL positions.
	ByXID
	// NoProof is for servers that permit neither. All positions are unknown.
	NoProof
)

// String returns the name for Status.
func (p Proof) String() string { return [...]string{"wal", "xid", "none"}[p] }

// Timeline is the timeline of positions that are no WAL positions. They are never compared with real ones.
const Timeline wal.Timeline = 0x7FFFFFFF

// Position returns the position for a transaction ID. wal.LSN.EndOfRecord leaves it unchanged.
func Position(xid uint64) wal.LSN { return wal.LSN(xid*wal.PageSize + positionOffset) }

const positionOffset = 256

// Rewrite returns a query of the driver for the proof p. Its positions are of the type bigint, which has the binary
// format of pg_lsn. If upper is set, the position of a replica is the upper bound of what it shows, and not the lower.
func (p Proof) Rewrite(sql string, upper bool) string {
	if p == ByWAL {
		return sql
	}
	position := func(bound string) string {
		return fmt.Sprintf("(pg_catalog.pg_snapshot_%s(pg_catalog.pg_current_snapshot())::pg_catalog.text::bigint * %d + %d)", bound, wal.PageSize, positionOffset)
	}
	onPrimary, onReplica := "CASE WHEN NOT pg_catalog.pg_is_in_recovery() THEN "+position("xmax")+" END", position("xmin")
	if upper {
		onReplica = position("xmax")
	}
	sql = strings.NewReplacer(
		"pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_insert_lsn())", fmt.Sprintf("'%08X'::pg_catalog.text", uint32(Timeline)),
		"pg_catalog.pg_current_wal_insert_lsn()", onPrimary,
		"pg_catalog.pg_current_wal_flush_lsn()", onPrimary,
		"pg_catalog.pg_last_wal_replay_lsn()", onReplica,
		"pg_catalog.pg_last_wal_receive_lsn()", "NULL::bigint",
		"pg_catalog.pg_last_xact_replay_timestamp()", "pg_catalog.now()",
		"(SELECT received_tli FROM pg_catalog.pg_stat_wal_receiver WHERE status = 'streaming')", Timeline.String(),
	).Replace(sql)
	if p == NoProof {
		sql = strings.NewReplacer(
			"pg_catalog.pg_snapshot_xmin(pg_catalog.pg_current_snapshot())", "NULL::bigint",
			"pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())", "NULL::bigint",
			"pg_catalog.pg_current_snapshot()", "NULL",
			"pg_catalog.pg_current_xact_id_if_assigned()", "1::bigint",
		).Replace(sql)
	}
	return sql
}
