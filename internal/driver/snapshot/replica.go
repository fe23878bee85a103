package snapshot

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/heliosdb/helios/internal/driver/safecancel"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/wal"
)

// A Replica contains the bounds of a replica's snapshot. Transactions below XMin have ended.
// Those from XMax on were not visible. Those in between may have been running: a standby does not list
// the running transactions (GetSnapshotData in procarray.c).
type Replica struct {
	Timeline   wal.Timeline // timeline of the replica
	At         wal.LSN      // a replica that has replayed up to here shows everything in the snapshot
	XMin, XMax uint64       // if XMin is below XMax, the transaction XMin was running

	// uncommitted has transactions below XMax that a replica at this position has not committed, or is
	// nil. A slice would make helios.Session a type that cannot be compared.
	uncommitted *[]uint64
}

// A Newest holds the newest snapshot that a session has read on a replica. The zero value is
// empty.
type Newest struct {
	mu       sync.Mutex
	snapshot Replica // guarded by mu; zero if the primary shows everything that the session has read
}

// Add records another snapshot. The greater bounds count: a replica that has replayed more shows
// everything that another replica shows.
func (s *Newest) Add(l Replica) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case l.XMax == 0 || l.Timeline < s.snapshot.Timeline:
	case l.Timeline > s.snapshot.Timeline:
		s.snapshot = l
	case l.At > s.snapshot.At || l.XMax > s.snapshot.XMax || l.XMin > s.snapshot.XMin:
		s.snapshot = Replica{l.Timeline, max(l.At, s.snapshot.At), max(l.XMin, s.snapshot.XMin), max(l.XMax, s.snapshot.XMax), nil}
	}
}

// Load returns the snapshot.
func (s *Newest) Load() Replica {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.snapshot
}

// Replace replaces the old snapshot by the next one, unless the session has read something newer.
func (s *Newest) Replace(old, next Replica) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.snapshot.Timeline == old.Timeline && s.snapshot.At == old.At && s.snapshot.XMin == old.XMin && s.snapshot.XMax == old.XMax {
		s.snapshot = next
	}
}

// maxHidden is the maximum length of the list that HiddenBy returns.
const maxHidden = 1000

// HiddenBy returns the transactions that the replica may have shown, and that a snapshot of the
// primary does not show. The snapshot has the format of pg_current_snapshot, xmin:xmax:running,
// such as 10:20:10,14,15.
func (l *Replica) HiddenBy(snapshot []byte) (xids []uint64) {
	_, rest := cutNumber(snapshot)
	xmax, running := cutNumber(rest)
	for len(running) > 0 && len(xids) < maxHidden {
		var xid uint64
		if xid, running = cutNumber(running); l.mayInclude(xid) {
			xids = append(xids, xid)
		}
	}
	for xid := xmax; xid < l.XMax && len(xids) < maxHidden; xid++ {
		if l.mayInclude(xid) {
			xids = append(xids, xid)
		}
	}
	return xids
}

// mayInclude reports whether the replica may have shown transaction xid, which is running on the
// primary.
func (l *Replica) mayInclude(xid uint64) bool {
	return xid < l.XMax && xid != l.XMin && (l.uncommitted == nil || !slices.Contains(*l.uncommitted, xid))
}

// cutNumber returns the number at the beginning of text, and the text after the next character.
func cutNumber(text []byte) (n uint64, rest []byte) {
	for i, digit := range text {
		if digit < '0' || digit > '9' {
			return n, text[i+1:]
		}
		n = 10*n + uint64(digit-'0')
	}
	return n, nil
}

// Exclude notes transactions that the replica has not shown.
func (l *Replica) Exclude(xids []uint64) {
	if l.uncommitted != nil {
		xids = slices.Concat(*l.uncommitted, xids)
	}
	l.uncommitted = &xids
}

// ErrNoAnswer means that a server cannot tell which transactions a session has seen.
var ErrNoAnswer = errors.New("the server has another role, or has not replayed enough")

// QueryUncommitted returns those of xids that have not committed on the replica of conn. The error is
// ErrNoAnswer if the replica has not replayed minLSN.
func QueryUncommitted(ctx context.Context, conn *pool.Conn, minLSN wal.LSN, xids []uint64) ([]uint64, error) {
	const query = `SELECT CASE WHEN pg_catalog.pg_is_in_recovery() AND pg_catalog.pg_last_wal_replay_lsn() >= $2::pg_catalog.pg_lsn THEN` +
		` (SELECT COALESCE(pg_catalog.string_agg(xid, ','), '') FROM pg_catalog.unnest(pg_catalog.string_to_array($1, ',')) xid` +
		` WHERE pg_catalog.pg_xact_status(xid::pg_catalog.xid8) <> 'committed') END`
	return queryXIDs(ctx, conn, query, xids, minLSN.String())
}

// QueryNotWaiting returns those of xids that certainly do not wait for a synchronous standby on the
// primary of conn. These are all if synchronous_standby_names is empty (SyncRepWaitForLSN in syncrep.c).
// Otherwise they are those whose process is tracked, and has another wait event or none. A user sees state and
// wait event only for its own roles, unless it has pg_read_all_stats (pg_stat_get_activity in pgstatfuncs.c).
func QueryNotWaiting(ctx context.Context, conn *pool.Conn, xids []uint64) ([]uint64, error) {
	const query = `SELECT CASE WHEN NOT pg_catalog.pg_is_in_recovery() THEN` +
		` (SELECT COALESCE(pg_catalog.string_agg(id, ','), '') FROM pg_catalog.unnest(pg_catalog.string_to_array($1, ',')) id` +
		` WHERE pg_catalog.current_setting('synchronous_standby_names') = '' OR id::pg_catalog.xid8::pg_catalog.xid IN` +
		` (SELECT backend_xid FROM pg_catalog.pg_stat_get_activity(NULL) WHERE ` + safecancel.TrackedSQL + ` AND wait_event IS DISTINCT FROM 'SyncRep')) END`
	return queryXIDs(ctx, conn, query, xids)
}

// queryXIDs executes a query whose first argument and whose result are lists of transaction IDs.
func queryXIDs(ctx context.Context, conn *pool.Conn, query string, xids []uint64, more ...any) (found []uint64, err error) {
	list := make([]string, len(xids))
	for i, xid := range xids {
		list[i] = strconv.FormatUint(xid, 10)
	}
	call := conn.NewCall()
	call.Main = pool.OneShot(query)
	call.Begin, call.End = "BEGIN ISOLATION LEVEL READ COMMITTED", pool.HelperCommit // a standby refuses the default if that is serializable
	if err := conn.Bind(call.Main, append([]any{strings.Join(list, ",")}, more...), nil); err != nil {
		return nil, err
	}
	if err := conn.Send(ctx); err != nil {
		return nil, err
	}
	event, err := conn.Next(ctx)
	if err != nil || event != pool.EventRow {
		return nil, cmp.Or(err, ErrNoAnswer)
	}
	if conn.Row()[0] == nil {
		return nil, cmp.Or(conn.Drain(ctx), ErrNoAnswer)
	}
	for text := conn.Row()[0]; len(text) > 0; {
		var xid uint64
		xid, text = cutNumber(text)
		found = append(found, xid)
	}
	return found, conn.Drain(ctx)
}
