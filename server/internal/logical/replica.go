package logical

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// A Replica is what a survey needs to know about the node.
type Replica struct {
	Conn           *pgx.Conn // to its own server
	Primary        *pgx.Conn // nil if the primary cannot be asked
	Timeline       wal.Timeline
	SwitchLSN      wal.LSN // where Timeline began
	Logged         failover.Slots
	Candidate      bool // a failover may elect it now, so it needs the copies
	ForcedFeedback bool // the operator has not asked for hot_standby_feedback
	Delayed        bool // it keeps no copies, because it is not promoted without an operator
	LowDisk        bool // it keeps no copies, because they retain WAL
}

// A survey has the facts of a replica's server.
type survey struct {
	own      []slot
	Replayed wal.LSN
	Received wal.LSN
	Decodes  bool   // wal_level is logical
	Feedback bool   // hot_standby_feedback is on
	Xmin     uint32 // the oldest catalog_xmin of its valid slots of all kinds; 0 for none
	Free     int    // replication slots
}

const replicaSQL = `SELECT (pg_last_wal_replay_lsn() - '0/0')::bigint, coalesce(pg_last_wal_receive_lsn() - '0/0', 0)::bigint,
	current_setting('wal_level') = 'logical', current_setting('hot_standby_feedback')::bool,
	coalesce((SELECT catalog_xmin::text FROM pg_replication_slots s, to_jsonb(s) j
	           WHERE catalog_xmin IS NOT NULL AND (` + invalidSQL + `) IS NOT TRUE ORDER BY age(catalog_xmin) DESC LIMIT 1), '0')::bigint,
	current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots)`

const (
	// queryLimit is the time limit of all queries of a survey that decode no WAL.
	queryLimit = 5 * time.Second
	// advanceLimit is that of those which do. They read all WAL from the start of the oldest open transaction.
	advanceLimit = 10 * time.Minute
	// After they have run, they pause for advancePauseFactor times as long, but at most for longestAdvancePause.
	advancePauseFactor  = 10
	longestAdvancePause = 10 * time.Second

	// restartAge is how long a slot must have lasted before a replica is restarted for it. whyRestart repeats it.
	restartAge = 30 * time.Second
)

func limitQueries(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, queryLimit, fmt.Errorf("no answer within %v", queryLimit))
}

// Follow compares the slots of a replica with those of the primary, advances its copies, and drops those that are of no use.
func (k *Keeper) Follow(ctx context.Context, on Replica) error {
	k.working.Lock()
	defer k.working.Unlock()
	ctx, cancel := context.WithTimeoutCause(ctx, advanceLimit, fmt.Errorf("not done within %v", advanceLimit))
	defer cancel()
	k.mu.Lock()
	k.interrupt = cancel
	k.mu.Unlock()
	s, err := k.look(ctx, on)
	if err != nil {
		return err
	}
	var changed bool
	var failed error
	switch {
	case on.Delayed, on.LowDisk, k.cfg.Major() >= syncsSince:
		changed, failed = k.tend(ctx, on.Conn, s, nil)
	case on.Primary != nil:
		changed, failed = k.tend(ctx, on.Conn, s, k.wanted(k.originals))
	}
	if changed {
		if s, err = k.look(ctx, on); err != nil {
			return errors.Join(failed, err)
		}
	}
	k.judgeAll(on, s)
	if on.Primary == nil {
		return failed
	}
	failed = errors.Join(failed, k.advanceOriginals(ctx, on, s.own))
	xmin := k.hold.needed(s.Xmin, k.wantedXmin(on), s.Feedback && !on.ForcedFeedback)
	return errors.Join(failed, k.hold.set(ctx, on.Primary, xmin))
}

// wantedXmin returns the oldest catalog_xmin of the slots that the replica is to copy; 0 for none. The hold begins before a
// copy exists, so that the copy is usable at once.
func (k *Keeper) wantedXmin(on Replica) uint32 {
	if on.Delayed || on.LowDisk || !on.Candidate {
		return 0
	}
	undeclared := func(s slot) bool { return k.cfg.Major() >= syncsSince && !s.Failover }
	return oldestXmin(slices.DeleteFunc(k.wanted(k.originals), undeclared))
}

// look reads the slots of both servers.
func (k *Keeper) look(ctx context.Context, on Replica) (s survey, err error) {
	ctx, cancel := limitQueries(ctx)
	defer cancel()
	if on.Primary != nil {
		originals, err := readOriginals(ctx, on.Primary)
		if err != nil {
			return s, err
		}
		k.setOriginals(originals)
		k.checkHandover(ctx)
		k.horizon, err = k.hold.horizon(ctx, on.Primary, originals)
		if err != nil {
			return s, err
		}
	}
	if err = on.Conn.QueryRow(ctx, replicaSQL).Scan(&s.Replayed, &s.Received, &s.Decodes, &s.Feedback, &s.Xmin, &s.Free); err == nil {
		s.own, err = readSlots(ctx, on.Conn)
	}
	return s, err
}

// tend carries out the action for each slot that came from a primary.
func (k *Keeper) tend(ctx context.Context, conn *pgx.Conn, s survey, originals []slot) (changed bool, failed error) {
	began := time.Now()
	mayAdvance := began.After(k.advanceAt)
	for i := range s.own {
		copied, original := &s.own[i], find(originals, s.own[i].Name)
		if copied.Temporary || !k.isCopy(copied) {
			continue
		}
		if copied.Synced {
			failed = errors.Join(failed, k.mark(copied.Name)) // for DropCopyFiles
			continue
		}
		var err error
		next := decide(copied, original, s.Replayed)
		if next == advance && mayAdvance {
			err = k.advance(ctx, copied, max(copied.Confirmed, original.Confirmed))
			changed = true
			k.advanceAt = time.Now().Add(min(advancePauseFactor*time.Since(began), longestAdvancePause))
		}
		if next == drop || cannotDecode(err) {
			k.cfg.Log.InfoContext(ctx, "dropping a logical replication slot that cannot follow the primary", "slot", copied.Name, "error", err)
			changed = true
			err = DropSlot(ctx, conn, copied.Name)
		}
		failed = errors.Join(failed, err)
	}
	return changed, failed
}

// advance needs a session in the slot's database (CreateDecodingContext in logical.c). The server stops at its replay position.
func (k *Keeper) advance(ctx context.Context, copied *slot, to wal.LSN) error {
	conn, err := k.cfg.Connect(ctx, copied.Database)
	if err != nil {
		return fmt.Errorf("slot %s: %s", copied.Name, err.Error()) // it is no error of the slot
	}
	defer conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // nothing is left to be done
	const advanceSQL = "SELECT pg_replication_slot_advance($1, $2::text::pg_lsn)"
	_, err = conn.Exec(ctx, advanceSQL, copied.Name, to.String())
	if err == nil && k.unusable[copied.Name] == whyBehind {
		// catalog_xmin takes only one step in WAL that was not confirmed before (LogicalIncreaseXminForSlot in logical.c).
		_, err = conn.Exec(ctx, advanceSQL, copied.Name, to.String())
	}
	return err
}

// cannotDecode reports whether an error of advance means that WAL or other files of the slot are missing or damaged.
func cannotDecode(err error) bool {
	refused, ok := errors.AsType[*pgconn.PgError](err)
	return ok && slices.Contains([]string{"58P01", "XX000", "XX001"}, refused.Code) // undefined_file, internal_error, data_corrupted
}

// judgeAll publishes the result of a survey.
func (k *Keeper) judgeAll(on Replica, s survey) {
	var state State
	k.unusable = map[string]string{}
	for _, original := range k.watched(k.originals) {
		copied := find(s.own, original.Name)
		why := judge(copied, &original, k.cfg.Major(), k.horizon)
		switch {
		case !original.lasts():
		case !s.Decodes:
			why = whyLevel
		case copied != nil && !k.isCopy(copied):
			why = whyTaken
		case why != whyRestart:
		case on.LowDisk:
			why = whyDisk
		case s.Free <= spareSlots:
			why = whyRoom
		case !k.hasWAL(original.Restart):
			why = whyWAL
		default:
			s.Free--
			if s.Replayed >= original.Confirmed && k.hasLasted(original.Name, on.Logged) {
				state.NeedsRestart = true
			}
		}
		if why == "" {
			state.Slots = append(state.Slots, original.Name)
			continue
		}
		k.unusable[original.Name] = why
		if !original.Invalid { // a switchover makes that no worse
			state.Uncopied = append(state.Uncopied, original.Name)
		}
	}
	state.Reasons = slices.Compact(slices.Sorted(maps.Values(k.unusable)))
	needsCopies := on.Candidate && !on.Delayed
	state.NeedsRestart = state.NeedsRestart && needsCopies && k.restarts.isDue(on.Timeline)
	if needsCopies {
		state.Problems = uncopiedProblems(k.unusable)
	}
	state.Problems = append(state.Problems, k.hold.problems()...)
	k.publish(state)
}

// hasLasted reports whether a slot is old enough for a restart. The log knows that also after a start of this companion.
func (k *Keeper) hasLasted(name string, logged failover.Slots) bool {
	if known, ok := logged.Find(name); ok && time.Since(known.Since) > restartAge {
		return true
	}
	return time.Since(k.firstSeen[name]) > restartAge
}

// spareSlots stay free for clones, and for the companion's other slots.
const spareSlots = 2

// restarts keeps slots that come and go, or a copy that always fails, from restarting a replica all the time.
type restarts struct {
	timeline wal.Timeline
	count    int // on this timeline, and without a long pause
	last     time.Time
}

var restartPauses = wait.Backoff{First: 5 * time.Second, Longest: 10 * time.Minute}

func (r *restarts) note() {
	r.count++
	r.last = time.Now()
}

func (r *restarts) isDue(timeline wal.Timeline) bool {
	if timeline != r.timeline || time.Since(r.last) > 2*restartPauses.Longest {
		*r = restarts{timeline: timeline}
	}
	return r.count == 0 || time.Since(r.last) > restartPauses.After(r.count-1)
}
