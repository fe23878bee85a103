package logical

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/topology"
)

// A Config describes the server of a [Keeper].
type Config struct {
	DataDir string
	Exclude []string // names of slots that get no copy; a final * matches any rest
	Major   func() int
	Connect func(ctx context.Context, database string) (*pgx.Conn, error)
	Log     *slog.Logger

	// HoldName is the name of this node's slot on the primary. It begins with HoldPrefix.
	HoldName string
	// ConnectPrimary opens a replication connection to the primary.
	ConnectPrimary func(ctx context.Context, parameters map[string]string) (*replication.Client, error)
}

// A Keeper looks after the logical slots of one server. It is safe for concurrent use.
type Keeper struct {
	cfg Config

	working   sync.Mutex           // held for each survey and promotion; it guards the fields up to mu
	originals []slot               // of the primary, when it was last asked
	firstSeen map[string]time.Time // of each original; nil before the first answer
	horizon   uint32               // by that answer, the primary has all rows of the catalog from this transaction on
	unusable  map[string]string    // why each slot had no usable copy at the last survey
	inherited []string             // the slots that the promotion in progress keeps
	obsolete  []string             // the copies that it has to drop afterwards
	advanceAt time.Time            // no copy is advanced before
	restarts  restarts
	handover  handover
	hold      hold
	returns   returnChecker
	vacuum    vacuumWatch

	mu        sync.Mutex
	state     State               // guarded by mu; without the losses
	losses    []failover.SlotLoss // guarded by mu; those that the log does not have yet
	interrupt context.CancelFunc  // guarded by mu; ends the survey of a replica; may be nil
}

// A State is the result of the last survey.
type State struct {
	Primary      bool     // the server's role in it
	Slots        []string // those that the server has as the primary, or would have
	Uncopied     []string // of a replica: the slots of the primary that it lacks
	Reasons      []string // why it lacks them
	Excluded     []string // of a primary: the slots that no replica copies
	NeedsRestart bool     // of a replica: a restart would add a copy that it needs
	Problems     []topology.Problem
	Report       failover.SlotReport
}

// NewKeeper returns a keeper that knows no slot yet.
func NewKeeper(cfg Config) *Keeper {
	return &Keeper{cfg: cfg, hold: hold{name: cfg.HoldName, connect: cfg.ConnectPrimary, major: cfg.Major}}
}

// State returns the result of the last survey.
func (k *Keeper) State() State {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.state
}

// Losses returns the losses that this node has found, and that the log has not had yet.
func (k *Keeper) Losses(logged failover.Slots) []failover.SlotLoss {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.losses = slices.DeleteFunc(k.losses, logged.Has)
	return slices.Clone(k.losses)
}

// publish stores the result of a survey.
func (k *Keeper) publish(s State) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.state = s
}

// setOriginals stores the slots of the primary.
func (k *Keeper) setOriginals(slots []slot) {
	seen := map[string]time.Time{}
	for _, s := range slots {
		seen[s.Name] = cmp.Or(k.firstSeen[s.Name], time.Now())
	}
	k.originals = slots
	k.firstSeen = seen
	k.horizon = oldestXmin(slots)
}

// watched returns those of a primary's slots whose loss must be reported.
func (k *Keeper) watched(slots []slot) []slot {
	return slices.DeleteFunc(slices.Clone(slots), func(s slot) bool { return s.Temporary || matches(k.cfg.Exclude, s.Name) })
}

// wanted returns those of a primary's slots that replicas copy.
func (k *Keeper) wanted(slots []slot) []slot {
	return slices.DeleteFunc(k.watched(slots), func(s slot) bool { return !s.lasts() })
}

func (k *Keeper) noteLoss(ctx context.Context, l failover.SlotLoss) {
	if l.Possible {
		k.cfg.Log.WarnContext(ctx, "the consumer of a logical replication slot may be ahead", "slot", l.Slot, "because", l.Reason)
	} else {
		k.cfg.Log.ErrorContext(ctx, "a logical replication slot is lost", "slot", l.Slot, "because", l.Reason)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.losses = append(k.losses, l)
}

// DropSlot ends the session that uses a slot, and drops the slot if it exists. A client such as a walreceiver
// connects again at once, so DropSlot repeats both until it was first.
func DropSlot(ctx context.Context, conn *pgx.Conn, name string) error {
	for {
		ended, err := conn.Exec(ctx, "SELECT pg_terminate_backend(active_pid), pg_sleep(0.01) FROM pg_replication_slots WHERE slot_name = $1 AND active", name)
		if err != nil {
			return err
		}
		if ended.RowsAffected() > 0 {
			continue
		}
		_, err = conn.Exec(ctx, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1", name)
		if refused, ok := errors.AsType[*pgconn.PgError](err); !ok || refused.Code != "55006" { // object_in_use (ReplicationSlotAcquire in slot.c)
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
		if why == whyTableSync || why == whyInvalid { // no replica can have a copy
			continue
		}
		problems = append(problems, topology.Problem{
			Code: "slot_not_copied", What: "it has no usable copy of the replication slots " + strings.Join(byReason[why], ", "), Fix: why,
		})
	}
	return problems
}
