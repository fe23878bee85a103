package logical

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/topology"
)

// A Primary is what a survey needs to know about the node.
type Primary struct {
	Conn        *pgx.Conn // to its own server
	Epoch       failover.Epoch
	Logged      failover.Slots // as of Epoch
	HasReplicas bool           // a failover may elect another node
}

// Lead surveys the slots of a primary.
func (k *Keeper) Lead(ctx context.Context, on Primary) error {
	k.working.Lock()
	defer k.working.Unlock()
	k.hold.release()
	k.handover.late = nil // the switchover was given up
	if err := k.dropObsolete(ctx, on.Conn); err != nil {
		return err
	}
	slots, err := readSlots(ctx, on.Conn)
	if err != nil {
		return err
	}
	k.setOriginals(slots)
	consumers, err := readConsumers(ctx, on.Conn, k.wanted(slots))
	if err != nil {
		return err
	}
	failed := errors.Join(k.checkReturns(ctx, on, consumers), k.vacuum.look(ctx, on.Conn))
	state, err := k.describeOriginals()
	state.Report = failover.SlotReport{Epoch: on.Epoch, Names: names(k.watched(k.originals)), Checked: k.returns.checkedOf(on.Logged)}
	state.Problems = k.vacuum.problems()
	if on.HasReplicas && k.cfg.Major() < syncsSince {
		state.Problems = append(state.Problems, directProblems(consumers)...)
	}
	k.publish(state)
	return errors.Join(failed, err)
}

// Recount is the part of Lead that finds new slots. Any session may call it.
func (k *Keeper) Recount(ctx context.Context, conn *pgx.Conn) error {
	k.working.Lock()
	defer k.working.Unlock()
	slots, err := readSlots(ctx, conn)
	if err != nil {
		return err
	}
	k.setOriginals(slots)
	state, err := k.describeOriginals()
	if last := k.State(); last.Primary {
		state.Report = last.Report
		state.Problems = last.Problems
	}
	k.publish(state)
	return err
}

// describeOriginals lists and marks the slots of a primary.
func (k *Keeper) describeOriginals() (state State, err error) {
	k.unusable = nil
	state.Primary = true
	wanted := k.wanted(k.originals)
	for _, s := range k.originals {
		if s.Temporary {
			continue
		}
		err = errors.Join(err, k.mark(s.Name))
		if s.lasts() {
			state.Slots = append(state.Slots, s.Name)
		}
		undeclared := k.cfg.Major() >= syncsSince && !s.Failover
		if undeclared || find(wanted, s.Name) == nil {
			state.Excluded = append(state.Excluded, s.Name)
		}
	}
	return state, err
}

// A consumer is a walsender that uses a slot.
type consumer struct {
	Slot    string
	Direct  bool // its client has not come through the gate
	Command string
}

const consumersSQL = `SELECT slot_name::text, client_addr IS DISTINCT FROM '` + GateAddress + `', coalesce(query, '')
	FROM pg_replication_slots JOIN pg_stat_activity ON pid = active_pid WHERE slot_name = ANY ($1) AND backend_type = 'walsender' ORDER BY 1`

func readConsumers(ctx context.Context, conn *pgx.Conn, slots []slot) ([]consumer, error) {
	if len(slots) == 0 {
		return nil, nil
	}
	rows, err := conn.Query(ctx, consumersSQL, names(slots))
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowToStructByPos[consumer])
}

// directProblems returns a problem if consumers do not use the gate.
func directProblems(consumers []consumer) []topology.Problem {
	var direct []string
	for _, c := range consumers {
		if c.Direct {
			direct = append(direct, c.Slot)
		}
	}
	if len(direct) == 0 {
		return nil
	}
	return []topology.Problem{{
		Code: "slot_not_gated", What: "the consumers of the replication slots " + strings.Join(direct, ", ") + " connect to PostgreSQL directly",
		Fix: "set logical_listen for all companions, and let the consumers connect there",
	}}
}

// checkReturns drops each slot whose consumer is ahead of a failover: PostgreSQL would skip as much of the new timeline.
func (k *Keeper) checkReturns(ctx context.Context, on Primary, consumers []consumer) error {
	for _, a := range k.returns.check(k.wanted(k.originals), on.Logged, consumers) {
		loss := failover.SlotLoss{Slot: a.slot, Epoch: on.Epoch, Possible: a.unsure}
		if a.unsure {
			loss.Reason = fmt.Sprintf("it has returned with a position after %s, while no companion was watching", a.fork)
		} else {
			loss.Reason = fmt.Sprintf("its consumer has received changes after %s, which the failover has lost", a.fork)
			if err := DropSlot(ctx, on.Conn, a.slot); err != nil {
				return err
			}
			k.originals = slices.DeleteFunc(k.originals, func(s slot) bool { return s.Name == a.slot })
		}
		k.noteLoss(ctx, loss)
		k.returns.finish(a.slot)
	}
	return nil
}
