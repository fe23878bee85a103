package nodes

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/pool"
)

// replayLocks finds out which reads on a replica wait for a lock. Replay takes each ACCESS EXCLUSIVE lock of the primary. If a
// long query has read the table, replay waits for it, and new reads of the table queue behind replay, although the primary
// has long released the lock (ResolveRecoveryConflictWithLock in standby.c).
//
// While the primary has the lock too, reads stay. They would wait there as well, and take the connections of writes.
type replayLocks struct {
	query   SharedQuery[lockWaits]
	askedAt time.Time   // only the query uses it
	waits   atomic.Bool // whether replay was waiting in the last answer
	polled  atomic.Bool // whether pollLocks is running
}

// lockWaits is the state of the locks on a replica.
type lockWaits struct {
	sessions    []uint32 // those that wait
	replayWaits bool
	outdated    bool // whether replay holds or awaits a lock that the primary has released
}

// locksSQL lists the waits for tables, and the exclusive locks. On a standby, only replay can ask for
// that mode (LockAcquireExtended in lock.c).
const locksSQL = front.ReadCommitted + `SELECT pg_catalog.texteq(mode, 'AccessExclusiveLock'), granted, pid, database, relation` +
	` FROM pg_catalog.pg_locks WHERE (NOT granted OR mode = 'AccessExclusiveLock') AND locktype = 'relation'`

// A tableLock is a row of locksSQL.
type tableLock struct {
	exclusive, granted bool
	pid                uint32
	table              string
}

// lockPollPause is the time between two queries while replay waits.
const lockPollPause = 250 * time.Millisecond

// A read with one of these errors has not been executed.
var (
	ErrLocked      = errors.New("the read waits for a lock that only the replica still has")
	ErrLockTimeout = errors.New("the read has waited for a lock on the replica")
)

// LimitLockWaits ends the next statement on conn if it waits for a lock for about pool.LockPatience, see [LockError].
// A statement that is only slow goes on. The caller must call conn.Unlimit at the first row.
//
// A pooler hides which session a read has, and waiting reads could leave it none for the query. So there the server must end the
// wait, with an error. That needs a plain statement: a function could catch the error, and a later statement could get it after rows.
func (n *Node) LimitLockWaits(conn *pool.Conn, plain bool) {
	switch p := conn.Path(); {
	case p == nil || !p.Pooler.Found:
		conn.LimitIf(n.lockWaitLimit(), ErrLocked, (*lockJudge)(n))
	case plain:
		conn.SetLockTimeout()
	default:
		n.WatchLocks(conn)
	}
}

// WatchLocks is like LimitLockWaits, but the statement goes on in any case. Later reads then avoid a replica whose replay waits.
func (n *Node) WatchLocks(conn *pool.Conn) {
	conn.LimitIf(n.lockWaitLimit(), ErrLocked, (*lockWatcher)(n))
}

func (n *Node) lockWaitLimit() time.Duration {
	return pool.LockPatience + 2*n.trip.Shortest()
}

// A lockJudge and a lockWatcher are a Node as a pool.Judge.
type (
	lockJudge   Node
	lockWatcher Node
)

// MustStop implements pool.Judge.
func (j *lockJudge) MustStop(pid uint32) bool {
	n := (*Node)(j)
	waits := n.awaitLocks(n.set.ended)
	return waits.outdated && slices.Contains(waits.sessions, pid)
}

// MustStop implements pool.Judge.
func (w *lockWatcher) MustStop(uint32) bool {
	(*Node)(w).CheckLocks()
	return false
}

// LockError returns ErrLocked or ErrLockTimeout if err is an effect of LimitLockWaits, and otherwise err.
func LockError(conn *pool.Conn, err error) error {
	switch {
	case errors.Is(err, ErrLocked):
		return ErrLocked
	case conn.HasLockTimeout() && fault.ConnectCode(err) == fault.CodeLockTimeout:
		return ErrLockTimeout
	default:
		return err
	}
}

// HasOutdatedLock reports whether the replay of the replica holds or awaits a lock that the primary has released.
func (n *Node) HasOutdatedLock(ctx context.Context) bool { return n.awaitLocks(ctx).outdated }

// awaitLocks returns the zero value if there is no answer, for example because the user may not read pg_locks.
func (n *Node) awaitLocks(ctx context.Context) lockWaits {
	waits, _, _ := n.locks.query.Join(n.set, 0).Await(ctx)
	return waits
}

// CheckLocks finds out in the background whether replay waits for a lock.
func (n *Node) CheckLocks() { n.locks.query.Join(n.set, 0) }

// ReplayWaits reports whether the replay of the replica is known to wait for a lock.
func (n *Node) ReplayWaits() bool { return n.locks.waits.Load() }

// askLocks is the function of replayLocks.query. The server holds its whole lock table for the answer, so askLocks pauses between two.
func (n *Node) askLocks(ctx context.Context, _ Flags) (lockWaits, error) {
	l := &n.locks
	if err := wait.For(ctx, pool.LockPatience-time.Since(l.askedAt)); err != nil {
		return lockWaits{}, err
	}
	l.askedAt = time.Now()
	waits, err := n.readLockWaits(ctx)
	replayWaits := waits.replayWaits
	switch waited := l.waits.Swap(replayWaits); {
	case replayWaits && !waited:
		n.set.lockedReplicas.Add(1)
		n.set.cfg.Log.InfoContext(ctx, "replay waits for a lock: reads avoid the replica", "node", n.name)
	case waited && !replayWaits:
		n.set.lockedReplicas.Add(-1)
	}
	if replayWaits && !l.polled.Swap(true) {
		n.set.Go(n.pollLocks)
	}
	return waits, err
}

func (n *Node) readLockWaits(ctx context.Context) (waits lockWaits, err error) {
	locks, err := n.readLocks(ctx)
	var ofPrimary []tableLock
	if p := n.set.Routes().Primary; p != nil && slices.ContainsFunc(locks, func(l tableLock) bool { return l.exclusive }) {
		ofPrimary, _ = p.readLocks(ctx) // without an answer, another replica may be free
	}
	locked := map[string]bool{}
	for _, l := range ofPrimary {
		locked[l.table] = locked[l.table] || l.exclusive
	}
	for _, l := range locks {
		if !l.granted {
			waits.sessions = append(waits.sessions, l.pid)
		}
		waits.replayWaits = waits.replayWaits || (l.exclusive && !l.granted)
		waits.outdated = waits.outdated || (l.exclusive && !locked[l.table])
	}
	return waits, err
}

func (n *Node) readLocks(ctx context.Context) (locks []tableLock, err error) {
	conn, err := n.Own(ctx)
	if err != nil {
		return nil, err
	}
	defer n.GiveBackOwn(conn)
	rows, err := conn.AskRows(ctx, locksSQL)
	for _, row := range rows {
		pid, _ := strconv.ParseUint(row[2], 10, 32) // a prepared transaction has none
		locks = append(locks, tableLock{exclusive: row[0] == "t", granted: row[1] == "t", pid: uint32(pid), table: row[3] + "/" + row[4]})
	}
	return locks, err
}

// pollLocks asks again until replay goes on. Reads avoid the replica meanwhile, so none of them would ask.
func (n *Node) pollLocks() {
	for wait.For(n.set.ended, lockPollPause) == nil {
		n.awaitLocks(n.set.ended)
		n.locks.polled.Store(false)
		if !n.ReplayWaits() || n.locks.polled.Swap(true) {
			return
		}
	}
}
