package logical

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/wal"
)

// A slot is a logical replication slot on one server.
type slot struct {
	Name, Database string
	Kind           string // its plugin, and whether it decodes prepared transactions
	Confirmed      wal.LSN
	Restart        wal.LSN
	Xmin           uint32 // catalog_xmin
	PID            int    // of the process that uses it; 0 for none
	Temporary      bool
	Invalid        bool
	Failover       bool // since PostgreSQL 17: the replicas copy it
	Synced         bool // since PostgreSQL 17: it is such a copy
}

// slotsSQL leaves out slots that are being created. Some columns exist only in later versions.
const slotsSQL = `
SELECT slot_name::text, database::text, concat_ws(' ', plugin, j ->> 'two_phase'), (confirmed_flush_lsn - '0/0')::bigint,
       coalesce(restart_lsn - '0/0', 0)::bigint, coalesce(catalog_xmin::text, '0')::bigint, coalesce(active_pid, 0), temporary,
       restart_lsn IS NULL OR ` + invalidSQL + `,
       j @> '{"failover": true}', j @> '{"synced": true}'
  FROM pg_replication_slots s, to_jsonb(s) j WHERE slot_type = 'logical' AND confirmed_flush_lsn IS NOT NULL ORDER BY 1`

// invalidSQL is true for a slot that PostgreSQL has invalidated. j is its row as jsonb.
const invalidSQL = `wal_status = 'lost' OR j @> '{"conflicting": true}' OR j ->> 'invalidation_reason' IS NOT NULL`

func readSlots(ctx context.Context, conn *pgx.Conn) ([]slot, error) {
	rows, err := conn.Query(ctx, slotsSQL)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowToStructByPos[slot])
}

// readOriginals returns the slots of a primary. The server may have returned as a replica that has none.
func readOriginals(ctx context.Context, primary *pgx.Conn) ([]slot, error) {
	var replica bool
	if err := primary.QueryRow(ctx, "SELECT pg_is_in_recovery()").Scan(&replica); err != nil || replica {
		return nil, cmp.Or(err, errors.New("the primary has become a replica"))
	}
	return readSlots(ctx, primary)
}

func find(slots []slot, name string) *slot {
	if i := slices.IndexFunc(slots, func(s slot) bool { return s.Name == name }); i >= 0 {
		return &slots[i]
	}
	return nil
}

// tableSync matches the slots with which a subscriber copies one table (ReplicationSlotNameForTablesync in tablesync.c).
var tableSync = regexp.MustCompile(`^pg_\d+_sync_\d+_\d+$`)

// lasts reports whether a consumer may use s for long.
func (s *slot) lasts() bool { return !s.Temporary && !s.Invalid && !tableSync.MatchString(s.Name) }

// matches reports whether a name is in a list. A final * in the list matches any rest.
func matches(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		prefix, open := strings.CutSuffix(pattern, "*")
		return pattern == name || (open && strings.HasPrefix(name, prefix))
	})
}

// precedes compares transaction IDs (TransactionIdPrecedes in transam.c).
func precedes(a, b uint32) bool { return int32(a-b) < 0 }

// older returns the older of two transaction IDs. 0 stands for none.
func older(a, b uint32) uint32 {
	if a == 0 || (b != 0 && precedes(b, a)) {
		return b
	}
	return a
}

// oldestXmin returns the oldest catalog_xmin of the valid slots; 0 if there is none.
func oldestXmin(slots []slot) (xmin uint32) {
	for _, s := range slots {
		if !s.Invalid {
			xmin = older(xmin, s.Xmin)
		}
	}
	return xmin
}

func names(slots []slot) (names []string) {
	for _, s := range slots {
		names = append(names, s.Name)
	}
	return names
}

// An action is what a replica does with a slot that came from a primary.
type action int

const (
	keep action = iota
	advance
	drop
)

// decide returns the action for a copy. original is nil if no copy is wanted. replayed is the position of the replica.
func decide(copied, original *slot, replayed wal.LSN) action {
	switch {
	case copied.PID != 0:
		return keep
	case original == nil, copied.Invalid, copied.Database != original.Database, copied.Kind != original.Kind:
		return drop
	case replayed < copied.Confirmed: // after a start; pg_replication_slot_advance would fail
		return keep
	case copied.Confirmed < min(original.Confirmed, replayed), precedes(copied.Xmin, original.Xmin):
		return advance
	}
	return keep
}

// Reasons why a replica has no usable copy. Each one is a remedy for operators.
const (
	whyBehind     = "the copy is behind; it is usable when the replica has caught up"
	whyRestart    = "a new copy needs a restart of the replica, which the companions do when the slot is 30 s old, if the cluster can spare it; helios restart --force for the replica does it now"
	whyWAL        = "the replica lacks older WAL of the slot: let its consumer catch up"
	whyLevel      = "set wal_level = logical on the replica, and restart it"
	whyRoom       = "raise max_replication_slots"
	whyDisk       = "free space on the replica's disk"
	whyTaken      = "drop the replica's own slot with this name"
	whyUndeclared = "give the slot failover = true, or list it in exclude_slots"
	whyTableSync  = "a subscriber is copying a table: wait until it has finished"
	whyInvalid    = "the slot is invalid on the primary: drop it"
	whyUnsynced   = "PostgreSQL completes a copy when the slot's client has confirmed new changes: let it run, or drop the slot on the primary"
)

// judge returns why a replica's slot cannot replace its original; "" if it can. copied may be nil. The primary
// has removed no row of the catalog that is visible from the transaction horizon on.
//
// A new copy of PostgreSQL's is temporary until the original has passed it (update_and_persist_local_synced_slot in slotsync.c).
func judge(copied, original *slot, major int, horizon uint32) string {
	switch {
	case original.Invalid:
		return whyInvalid
	case !original.lasts():
		return whyTableSync
	case major >= syncsSince && !original.Failover:
		return whyUndeclared
	case major >= syncsSince && (copied == nil || !copied.Synced || !copied.lasts()):
		return whyUnsynced
	case major >= syncsSince:
		return ""
	case copied == nil:
		return whyRestart
	case copied.Invalid, copied.Database != original.Database, copied.Kind != original.Kind, precedes(copied.Xmin, horizon):
		return whyBehind
	}
	return ""
}

// The major versions since which a replica can have slots of its own, and since which it can copy those of the primary.
const decodesSince, syncsSince = 16, 17
