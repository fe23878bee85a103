package logical

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// A Config describes the server of a [Keeper].
type Config struct {
	DataDir string
	Exclude []string // names of slots that get no copy; a final * matches any rest
	Major   func() int
	Connect func(ctx context.Context, database string) (*pgx.Conn, error)
	Log     *slog.Logger
}

// A Keeper looks after the logical slots of one server. It is safe for concurrent use.
type Keeper struct {
	cfg Config

	working   sync.Mutex        // held for each survey and promotion; it guards the fields up to mu
	originals []slot            // of the primary, when it was last asked
	unproven  map[string]string // why each wanted slot had no usable copy at the last survey
	advanceAt time.Time         // no copy is advanced before
	restarts  restarts
	heldAt    time.Time       // when the newer hold was made
	olderHold int             // index in holds
	fork      wal.LSN         // where the last failover to this server has left the old timeline
	unchecked map[string]bool // the slots whose consumers have not returned since then

	mu        sync.Mutex
	state     State              // guarded by mu; without the losses
	lost      map[string]loss    // guarded by mu
	interrupt context.CancelFunc // guarded by mu; ends the survey of a standby; may be nil
}

// A State is the result of the last survey.
type State struct {
	Primary      bool     // the server's role in it
	Slots        []string // those that the server has as the primary, or would have
	Uncopied     []string // of a standby: the slots of the primary that it lacks
	Excluded     []string // of a primary: the slots that no standby copies
	NeedsRestart bool     // of a standby: a restart would add a copy
	Problems     []topology.Problem
}

// A loss is a slot whose consumer cannot continue after a promotion.
type loss struct {
	why string
	at  time.Time
}

// lossShown is how long a loss is reported, unless the slot is created again.
const lossShown = 24 * time.Hour

// NewKeeper returns a keeper that knows no slot yet.
func NewKeeper(cfg Config) *Keeper { return &Keeper{cfg: cfg, lost: map[string]loss{}} }

// State returns what is known.
func (k *Keeper) State() State {
	k.mu.Lock()
	defer k.mu.Unlock()
	s := k.state
	maps.DeleteFunc(k.lost, func(_ string, l loss) bool { return time.Since(l.at) > lossShown })
	for _, name := range slices.Sorted(maps.Keys(k.lost)) {
		s.Problems = append(slices.Clip(s.Problems), topology.Problem{
			Code: "slot_dropped", What: fmt.Sprintf("the replication slot %s was lost in the last change of the primary: %s", name, k.lost[name].why),
			Fix: "create the slot again, and let its consumer copy the tables again",
		})
	}
	return s
}

// publish stores the result of a survey.
func (k *Keeper) publish(s State) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.state = s
	maps.DeleteFunc(k.lost, func(name string, _ loss) bool { return find(k.originals, name) != nil })
}

// wanted returns those of a primary's slots that standbys copy.
func (k *Keeper) wanted(slots []slot) []slot {
	return slices.DeleteFunc(slices.Clone(slots), func(s slot) bool { return !s.lasts() || matches(k.cfg.Exclude, s.Name) })
}

// BeforePromotion drops the copies that the last answer of the primary does not prove usable. Without an answer, it keeps
// all: an old copy can repeat changes or fail, but it skips none.
func (k *Keeper) BeforePromotion(ctx context.Context, conn *pgx.Conn) error {
	k.mu.Lock()
	if k.interrupt != nil {
		k.interrupt()
	}
	k.mu.Unlock()
	k.working.Lock()
	defer k.working.Unlock()
	if len(k.originals) == 0 {
		return nil
	}
	on := Standby{Conn: conn}
	s, failed := k.look(ctx, on)
	if failed != nil {
		return failed
	}
	k.judgeAll(on, s)
	for name, why := range k.unproven {
		if why != whyTaken && k.cfg.Major() < syncsSince {
			failed = errors.Join(failed, dropSlot(ctx, conn, name))
		}
	}
	return failed
}

// Promoted notes that the standby has become the primary. fork is the switch point, or 0 if it has all WAL of the old primary.
func (k *Keeper) Promoted(ctx context.Context, fork wal.LSN) {
	k.working.Lock()
	defer k.working.Unlock()
	for name := range k.unproven {
		k.noteLoss(ctx, name, "this node had no usable copy")
	}
	k.originals, k.unproven, k.fork, k.unchecked = nil, nil, fork, nil
	k.publish(State{Primary: true, Slots: k.State().Slots})
}

func (k *Keeper) noteLoss(ctx context.Context, name, why string) {
	k.cfg.Log.ErrorContext(ctx, "a logical replication slot is lost", "slot", name, "because", why)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.lost[name] = loss{why, time.Now()}
}

// dropSlot ends the session that uses a slot, and drops the slot if it exists.
func dropSlot(ctx context.Context, conn *pgx.Conn, name string) error {
	for {
		ended, err := conn.Exec(ctx, "SELECT pg_terminate_backend(active_pid), pg_sleep(0.01) FROM pg_replication_slots WHERE slot_name = $1 AND active", name)
		if err != nil {
			return err
		}
		if ended.RowsAffected() == 0 {
			_, err = conn.Exec(ctx, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1", name)
			return err
		}
	}
}

// uncopiedProblems returns one problem for each reason.
func uncopiedProblems(reasons map[string]string) (problems []topology.Problem) {
	byReason := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(reasons)) {
		byReason[reasons[name]] = append(byReason[reasons[name]], name)
	}
	for _, why := range slices.Sorted(maps.Keys(byReason)) {
		problems = append(problems, topology.Problem{
			Code: "slot_not_copied", What: "it has no usable copy of the replication slots " + strings.Join(byReason[why], ", "), Fix: why,
		})
	}
	return problems
}
