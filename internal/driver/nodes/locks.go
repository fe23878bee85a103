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
type replayLocks struct {
	query   SharedQuery[[]uint32] // its answer has the sessions that wait
	askedAt time.Time             // only the query uses it
	waits   atomic.Bool           // whether replay was waiting in the last answer
	polled  atomic.Bool           // whether pollLocks is running
	denied  atomic.Bool           // whether the user may not read pg_locks
	trip    atomic.Int64          // the round trip of the last probe
}

// lockWaitsSQL lists the sessions that wait for a table, and says which of them is replay. No other session of a standby can ask
// for that mode (LockAcquireExtended in lock.c).
const lockWaitsSQL = front.ReadCommitted + `SELECT pg_catalog.texteq(mode, 'AccessExclusiveLock'), pid FROM pg_catalog.pg_locks WHERE NOT granted AND locktype = 'relation'`

// lockPollPause is the time between two queries while replay waits.
const lockPollPause = 250 * time.Millisecond

// ErrLocked means that a read has waited for a lock of replay. It has not been executed.
var ErrLocked = errors.New("the read waits for a lock of the replica's replay")

// LimitLockWaits makes the next statement on conn fail with an error for which [Node.GaveUpLock] returns true, if it waits for a lock
// for about pool.LockPatience. A statement that is only slow goes on. The caller must call conn.Unlimit at the first row.
func (n *Node) LimitLockWaits(conn *pool.Conn) {
	// A pooler hides which session a read has, and waiting reads could leave it none for the query. So the server must end the
	// wait. It does that also after the first row, which is why this is not the usual way.
	if p := conn.Path(); (p != nil && p.Pooler.Found) || n.locks.denied.Load() {
		conn.SetLockTimeout()
		return
	}
	conn.LimitIf(pool.LockPatience+2*time.Duration(n.locks.trip.Load()), ErrLocked, (*lockJudge)(n))
}

// A lockJudge is a Node as a pool.Judge.
type lockJudge Node

// MustStop implements pool.Judge.
func (j *lockJudge) MustStop(pid uint32) bool {
	n := (*Node)(j)
	waiting, _, _ := n.locks.query.Join(n.set, 0).Await(n.set.ended) // without an answer, the read goes on
	return slices.Contains(waiting, pid)
}

// GaveUpLock reports whether err is an effect of LimitLockWaits.
func (n *Node) GaveUpLock(conn *pool.Conn, err error) bool {
	if fault.ConnectCode(err) != fault.CodeLockTimeout || !conn.HasLockTimeout() {
		return errors.Is(err, ErrLocked)
	}
	n.CheckLocks()
	return true
}

// CheckLocks finds out in the background whether replay waits for a lock.
func (n *Node) CheckLocks() { n.locks.query.Join(n.set, 0) }

// ReplayWaits reports whether the replay of the replica is known to wait for a lock.
func (n *Node) ReplayWaits() bool { return n.locks.waits.Load() }

// askLocks is the function of replayLocks.query. The server holds its whole lock table for the answer, so askLocks pauses between two.
func (n *Node) askLocks(ctx context.Context, _ Flags) (waiting []uint32, err error) {
	l := &n.locks
	if err := wait.For(ctx, pool.LockPatience-time.Since(l.askedAt)); err != nil {
		return nil, err
	}
	l.askedAt = time.Now()
	waiting, replayWaits, err := n.readLockWaits(ctx)
	if fault.ConnectCode(err) == fault.CodeDenied {
		l.denied.Store(true)
	}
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
	return waiting, err
}

func (n *Node) readLockWaits(ctx context.Context) (waiting []uint32, replayWaits bool, err error) {
	conn, err := n.Own(ctx)
	if err != nil {
		return nil, false, err
	}
	defer n.GiveBackOwn(conn)
	rows, err := conn.AskRows(ctx, lockWaitsSQL)
	for _, row := range rows {
		pid, _ := strconv.ParseUint(row[1], 10, 32) // a prepared transaction has none
		waiting, replayWaits = append(waiting, uint32(pid)), replayWaits || row[0] == "t"
	}
	return waiting, replayWaits, err
}

// pollLocks asks again until replay goes on. Reads avoid the replica meanwhile, so none of them would ask.
func (n *Node) pollLocks() {
	for wait.For(n.set.ended, lockPollPause) == nil {
		n.locks.query.Join(n.set, 0).Await(n.set.ended) //nolint:errcheck // without an answer, replay does not count as waiting
		n.locks.polled.Store(false)
		if !n.ReplayWaits() || n.locks.polled.Swap(true) {
			return
		}
	}
}
