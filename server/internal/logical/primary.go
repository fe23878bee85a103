package logical

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// Lead surveys the slots of a primary. The session of conn owns the holds.
func (k *Keeper) Lead(ctx context.Context, conn *pgx.Conn, hasStandbys bool) error {
	k.working.Lock()
	defer k.working.Unlock()
	state, err := k.count(ctx, conn)
	if err != nil {
		return err
	}
	defer func() { k.publish(state) }()
	if len(k.originals) == 0 {
		k.fork = 0
		return nil
	}
	direct, err := k.checkConsumers(ctx, conn)
	if err != nil || k.cfg.Major() >= syncsSince {
		return err
	}
	if len(direct) > 0 && hasStandbys {
		state.Problems = []topology.Problem{{
			Code: "slot_not_gated", What: "the consumers of the replication slots " + strings.Join(direct, ", ") + " connect to PostgreSQL directly",
			Fix: "set logical_listen for all companions, and let the consumers connect there",
		}}
	}
	return k.hold(ctx, conn)
}

// Recount is the part of Lead that finds new slots. Any session may call it.
func (k *Keeper) Recount(ctx context.Context, conn *pgx.Conn) error {
	k.working.Lock()
	defer k.working.Unlock()
	state, err := k.count(ctx, conn)
	if err == nil {
		k.publish(state)
	}
	return err
}

// count reads and marks the slots of a primary.
func (k *Keeper) count(ctx context.Context, conn *pgx.Conn) (state State, err error) {
	slots, err := readSlots(ctx, conn)
	if err != nil {
		return state, err
	}
	k.originals, k.unproven, state.Primary = slots, nil, true
	for _, s := range slots {
		if s.Temporary {
			continue
		}
		if err = errors.Join(err, k.mark(s.Name)); s.lasts() {
			state.Slots = append(state.Slots, s.Name)
		}
		if !s.lasts() || matches(k.cfg.Exclude, s.Name) || (k.cfg.Major() >= syncsSince && !s.Failover) {
			state.Excluded = append(state.Excluded, s.Name)
		}
	}
	return state, err
}

// A hold is a temporary copy of the oldest slot on the primary. It keeps the rows of the catalog that the copies on
// standbys need, which are a little behind. hot_standby_feedback would keep the rows of all tables, because the relay has
// no slot (ProcessStandbyHSFeedbackMessage in walsender.c). Two holds take turns, so that one is at least holdFor old.
var holds = [2]string{"helios_hold_a", "helios_hold_b"}

const holdFor = 30 * time.Second

// hold replaces the older hold when its time has come, and drops the holds if no slot needs them.
func (k *Keeper) hold(ctx context.Context, conn *pgx.Conn) error {
	source, gone := oldest(k.wanted(k.originals)), holds[:]
	if source != nil {
		if find(k.originals, holds[1-k.olderHold]) != nil && time.Since(k.heldAt) < holdFor {
			return nil
		}
		gone = holds[k.olderHold:][:1]
	}
	_, err := conn.Exec(ctx, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = ANY ($1) AND active_pid = pg_backend_pid()", gone)
	if err != nil || source == nil {
		return err
	}
	k.heldAt, k.olderHold = time.Now(), 1-k.olderHold
	_, err = conn.Exec(ctx, `SELECT pg_copy_logical_replication_slot($1, $2, true, 'pgoutput') FROM pg_replication_slots
		HAVING count(*) + $3 < current_setting('max_replication_slots')::int AND count(*) FILTER (WHERE slot_name = $2) = 0`, source.Name, gone[0], spareSlots)
	return err
}

// consumersSQL returns the slot of each walsender, whether its client has not come through the gate, and its command.
const consumersSQL = `SELECT slot_name::text, client_addr IS DISTINCT FROM '` + GateAddress + `', coalesce(query, '')
	FROM pg_replication_slots JOIN pg_stat_activity ON pid = active_pid WHERE slot_type = 'logical' AND backend_type = 'walsender' ORDER BY 1`

var startCommand = regexp.MustCompile(`^START_REPLICATION SLOT \S+ LOGICAL ([0-9A-Fa-f]+/[0-9A-Fa-f]+)`)

// isAhead reports whether a consumer begins after the fork. known is false if the command does not begin a stream. Some
// clients add 1 to their position, but no record is so short.
func isAhead(command string, fork wal.LSN) (ahead, known bool) {
	m := startCommand.FindStringSubmatch(command)
	if m == nil {
		return false, false
	}
	start, err := wal.ParseLSN(m[1])
	return start > fork+1, err == nil
}

// checkConsumers returns the wanted slots whose consumers do not use the gate. It drops a slot if the first stream after
// a failover begins after the fork: its consumer has lost changes, and PostgreSQL would skip as much of the new timeline.
func (k *Keeper) checkConsumers(ctx context.Context, conn *pgx.Conn) (direct []string, err error) {
	wanted := k.wanted(k.originals)
	if k.fork != 0 && k.unchecked == nil {
		k.unchecked = map[string]bool{}
		for _, s := range wanted {
			k.unchecked[s.Name] = true
		}
	}
	rows, err := conn.Query(ctx, consumersSQL)
	if err != nil {
		return nil, err
	}
	var name, command string
	var bypasses bool
	var tooFar []string
	_, err = pgx.ForEachRow(rows, []any{&name, &bypasses, &command}, func() error {
		if bypasses && find(wanted, name) != nil {
			direct = append(direct, name)
		}
		if ahead, known := isAhead(command, k.fork); known && k.unchecked[name] {
			if delete(k.unchecked, name); ahead {
				tooFar = append(tooFar, name)
			}
		}
		return nil
	})
	for name := range k.unchecked {
		if s := find(wanted, name); s == nil || (s.PID == 0 && s.Confirmed > k.fork) { // its first stream was too short to be seen
			delete(k.unchecked, name)
		}
	}
	for _, name := range tooFar {
		if failed := dropSlot(ctx, conn, name); failed != nil {
			k.unchecked[name], err = true, errors.Join(err, failed)
			continue
		}
		k.originals = slices.DeleteFunc(k.originals, func(s slot) bool { return s.Name == name })
		k.noteLoss(ctx, name, fmt.Sprintf("its consumer has received changes after %s, which the failover has lost", k.fork))
	}
	return direct, err
}
