package agent

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/internal/logical"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
	"github.com/heliosdb/helios/wal/relay"
)

// Logical replication slots with failover = true survive a change of the primary on PostgreSQL 17
// and newer. Its manual describes what that needs (Replication Slot Synchronization, in the chapter
// on logical decoding):
//
//   - On each standby: sync_replication_slots, hot_standby_feedback, a dbname in primary_conninfo,
//     and a physical slot on the primary that primary_slot_name names.
//   - On the primary: synchronized_standby_slots, so that no subscriber gets changes that a standby
//     does not have. Otherwise the subscriber would be ahead of the next primary, and miss some of
//     its changes.
//
// A standby streams from its companion, not from the slot of primary_slot_name. That slot is used
// only while the companion is away, and retains no WAL otherwise. synchronized_standby_slots names
// other slots. They are temporary and belong to the agent's session, which advances them to what
// the standbys have flushed. So they retain nothing after the agent has ended.
//
// The agent sets all of this up only when the primary has a logical slot with failover = true. logical.go is for all versions.
const (
	standbySlotPrefix = "helios_standby_" // for primary_slot_name
	flushSlotPrefix   = "helios_flushed_" // for synchronized_standby_slots

	flushedSetting = "synchronized_standby_slots"

	slotSurvey  = time.Second           // how often the slots are compared with the members
	slotAdvance = 20 * time.Millisecond // how often the temporary slots are advanced to the flushed positions of the standbys; subscribers wait for this

	// slotPatience is how long subscribers wait for a standby that lags, if another one has their changes. They wait at all
	// because PostgreSQL updates no copy whose original is ahead of the standby (synchronize_one_slot in slotsync.c).
	slotPatience = 2 * time.Second
)

// slotOf returns the name of a member's slot. PostgreSQL allows only lower-case letters, digits and
// underscores, and at most 63 characters, so names that differ only in other characters get the
// same slot.
func slotOf(prefix, member string) string {
	name := strings.Map(func(r rune) rune {
		if (r >= 'a' && r <= 'z') || (r >= '0' && r <= '9') {
			return r
		}
		return '_'
	}, strings.ToLower(member))
	return prefix + name[:min(len(name), 63-len(prefix))]
}

// A slotKeeper keeps logical replication slots usable after a change of the primary. Its session also
// owns unreadSlot.
type slotKeeper struct {
	cfg   Config
	log   *slog.Logger
	pg    *pgctl.Instance
	host  stateReader
	relay *relay.Relay
	wake  chan struct{} // an element requests the agent's next step

	logical *logicalSlots

	mu      sync.Mutex
	bound   []string // the physical slots of other programs
	stalled []string // the replicas for which PostgreSQL has let its subscribers wait for long

	// Only the goroutine of keepSlots uses the fields below.
	conn *sharedConn        // owns the temporary slots
	of   *pgx.Conn          // the connection that conn had at the last survey
	at   map[string]wal.LSN // position of each temporary slot, by member
	next time.Time          // time of the next survey
	role bool               // the server was a standby at the last survey
	last string             // the last error that was logged

	started time.Time // start time of the server that the next field describes
	decodes bool      // its wal_level is logical
}

// keepSlots looks after the slots until ctx ends.
func (k *slotKeeper) keepSlots(ctx context.Context) {
	defer k.logical.keeper.Close()
	defer k.reset()
	for ctx.Err() == nil {
		pause := slotSurvey
		switch {
		case len(k.at) > 0:
			pause = slotAdvance
		case k.decodes:
			pause = slotSurvey / 10 // after a promotion, subscribers must soon wait for the standbys, and returning consumers be checked
		}
		wait.For(ctx, pause)
		k.logical.keeper.ReleaseStaleHold()
		text := ""
		switch err := k.step(ctx); {
		case errors.Is(err, errNotDue):
			continue
		case err != nil && ctx.Err() == nil:
			text = firstLine(err)
			k.reset()
		}
		if text != "" && text != k.last {
			k.log.WarnContext(ctx, "logical replication slots could not be prepared for a failover", "error", text)
		}
		k.last = text
	}
}

// reset ends the session and its temporary slots, so that the next survey creates all of them again.
// After an error it is not known which are left: PostgreSQL drops them at every error of the session
// (ReplicationSlotCleanup in PostgresMain, postgres.c).
func (k *slotKeeper) reset() {
	k.conn.close()
	k.logical.upstream.close()
	k.at = nil
	k.setStalled(nil)
}

var errNotDue = errors.New("agent: no work on slots is due")

// step does what is due now.
func (k *slotKeeper) step(ctx context.Context) error {
	node := k.host.current()
	answers := node.process.known && node.state == failover.ServerUp
	standby, as, started := node.facts.Recovery, node.assignment, node.facts.StartedAt
	if !answers || !k.pg.Running() || as.Phase != failover.PhaseReady {
		k.reset()
		k.next = time.Time{}
		return nil
	}
	if standby && started.Equal(k.started) && !k.decodes { // wal_level changes only with a restart
		k.reset()
		return nil
	}
	survey := standby != k.role || !time.Now().Before(k.next)
	if survey {
		k.role, k.next = standby, time.Now().Add(slotSurvey)
	} else if len(k.at) == 0 {
		return errNotDue
	}
	follows := standby && as.Primary.Name != k.cfg.Name
	if follows && survey && started.Equal(k.started) {
		if err := k.logical.follow(ctx, k.conn); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, 5*time.Second, errors.New("no answer within 5 s"))
	defer cancel()
	return k.conn.do(ctx, func(conn *pgx.Conn) error {
		if conn != k.of { // the temporary slots have ended with the session
			k.of, k.at = conn, nil
		}
		if !started.Equal(k.started) {
			if err := conn.QueryRow(ctx, "SELECT current_setting('wal_level') = 'logical'").Scan(&k.decodes); err != nil {
				return err
			}
			if err := k.tidyAfterStart(ctx, conn); err != nil {
				return err
			}
			k.started, k.next = started, time.Time{}
		}
		if !standby && survey {
			err := errors.Join(keepUnread(ctx, conn, k.relay.Replicator().Position().LSN), k.findBound(ctx, conn))
			if err = errors.Join(err, k.logical.lead(ctx, conn, as.Epoch)); err != nil {
				return err
			}
		}
		switch {
		case !k.decodes, k.pg.Major() < 17:
		case follows:
			k.at = nil
			if survey {
				return k.synchronize(ctx, conn, as.Primary)
			}
		case !standby && as.Primary.Name == k.cfg.Name:
			if survey {
				if err := k.reserve(ctx, conn); err != nil {
					return err
				}
			}
			return k.advance(ctx, conn)
		}
		return nil
	})
}

// failoverSlots returns the names of the logical slots that are to survive a failover.
func failoverSlots(ctx context.Context, conn *pgx.Conn, condition string) ([]string, error) {
	rows, err := conn.Query(ctx, "SELECT slot_name::text FROM pg_replication_slots WHERE slot_type = 'logical' AND failover AND NOT temporary "+condition)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

// findBound finds the physical slots of programs such as pg_receivewal, connected or not. Another primary would lack them.
func (k *slotKeeper) findBound(ctx context.Context, conn *pgx.Conn) error {
	rows, err := conn.Query(ctx, `SELECT slot_name::text FROM pg_replication_slots
		WHERE NOT temporary AND slot_type = 'physical' AND NOT starts_with(slot_name::text, $1) ORDER BY 1`, standbySlotPrefix)
	if err != nil {
		return err
	}
	bound, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.bound = bound
	return nil
}

// recount finds the slots of the primary that are newer than the last survey.
func (k *slotKeeper) recount(ctx context.Context, conn *pgx.Conn) error {
	return errors.Join(k.findBound(ctx, conn), k.logical.keeper.Recount(ctx, conn))
}

// addTo adds the slots to a report.
func (k *slotKeeper) addTo(r *failover.Report) {
	s := k.logical.keeper.State()
	if s.Primary != r.Primary { // there was no survey in this role yet
		s = logical.State{}
	}
	r.LogicalSlots, r.Problems = s.Slots, slices.Concat(r.Problems, s.Problems)
	r.Slots = s.Report
	r.Slots.Losses = k.logical.keeper.Losses(k.logical.logged())
	for _, l := range r.Slots.Losses { // a leader of an earlier release does not write them to the log
		r.Problems = append(r.Problems, l.Problem())
	}
	if !r.Primary {
		r.UncopiedSlots, r.WantsRestart = s.Uncopied, s.NeedsRestart
		return
	}
	if k.cfg.LogicalListen != "" && k.cfg.State != nil {
		r.Problems = append(r.Problems, k.logical.port.Problems()...)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	r.BoundSlots = slices.Sorted(slices.Values(slices.Concat(k.bound, s.Excluded)))
	if len(k.stalled) > 0 {
		r.Problems = append(r.Problems, topology.Problem{
			Code: "consumers_wait", What: "the consumers of logical slots wait until these replicas have flushed the newest WAL: " + strings.Join(k.stalled, ", "),
			Fix: "check their disks and their network, or stop them",
		})
	}
}

func (k *slotKeeper) setStalled(replicas []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.stalled = replicas
}

// findStalled finds the replicas in synchronized_standby_slots that have not flushed WAL for long, unless the
// subscribers continue without them.
func (k *slotKeeper) findStalled() {
	standbys, successors, safe := k.relay.Status().Subscribers, k.logical.successors(), k.logical.safe()
	hasSubstitute := len(successors) == 0 || slices.ContainsFunc(standbys, func(s relay.SubscriberMetrics) bool {
		return slices.Contains(successors, s.Name) && s.Lag.Flush <= logical.LongWait
	})
	var stalled []string
	for _, s := range standbys {
		passed := hasSubstitute && safe > s.Confirmed.Flush
		if _, awaited := k.at[s.Name]; awaited && s.Lag.Flush > logical.LongWait && !passed {
			stalled = append(stalled, s.Name)
		}
	}
	k.setStalled(slices.Compact(stalled))
}

// reserve creates, on the primary, the slots of the standbys, and names them in
// synchronized_standby_slots. Only standbys that stream get a slot, because all subscribers would
// wait for one that does not stream.
func (k *slotKeeper) reserve(ctx context.Context, conn *pgx.Conn) error {
	logical, err := failoverSlots(ctx, conn, "")
	if err != nil {
		return err
	}
	if err := k.keepStandbySlots(ctx, conn, len(logical) > 0); err != nil {
		return err
	}
	streaming := k.flushed()
	if len(logical) == 0 {
		streaming = nil
		if err := k.stopSynchronizing(ctx); err != nil { // from its time as a standby
			return err
		}
	}
	var names []string
	at := map[string]wal.LSN{}
	for member, flushed := range streaming {
		slot := slotOf(flushSlotPrefix, member)
		if reached, ok := k.at[member]; ok {
			names, at[member] = append(names, slot), reached
			continue
		}
		// The new slot begins at the last checkpoint. Subscribers may read up to there, so create
		// it only if the standby has flushed that WAL.
		made, err := conn.Exec(ctx, `SELECT pg_create_physical_replication_slot($1, true, true) FROM pg_control_checkpoint()
			WHERE redo_lsn <= $2::text::pg_lsn`, slot, flushed.String())
		if err != nil {
			return err
		}
		if made.RowsAffected() > 0 {
			names, at[member] = append(names, slot), 0
		}
	}
	slices.Sort(names)
	if err := k.configure(ctx, map[string]string{flushedSetting: strings.Join(names, ", ")}); err != nil {
		return err
	}
	for member := range k.at { // drop these slots only after the setting no longer names them
		if _, ok := at[member]; !ok {
			if _, err := conn.Exec(ctx, "SELECT pg_drop_replication_slot($1)", slotOf(flushSlotPrefix, member)); err != nil {
				return err
			}
		}
	}
	k.at = at
	k.findStalled()
	return nil
}

// flushed returns how far each standby that streams has flushed the WAL.
func (k *slotKeeper) flushed() map[string]wal.LSN {
	status := k.relay.Status()
	of := map[string]wal.LSN{}
	for _, s := range status.Subscribers {
		if s.Confirmed.Flush == 0 { // the companion of a delayed standby confirms nothing while it receives in its place
			continue
		}
		m, ok := k.cfg.State().Member(s.Name)
		otherServer := ok && !m.Witness && s.Name != k.cfg.Name
		if otherServer && s.Timeline == status.Timeline {
			of[s.Name] = max(of[s.Name], s.Confirmed.Flush)
		}
	}
	return of
}

// advance moves the temporary slots to what the standbys have flushed. This wakes the subscribers
// that wait for it. The slot of a standby that lags or has left moves as far as the port for consumers would pass.
func (k *slotKeeper) advance(ctx context.Context, conn *pgx.Conn) error {
	flushed := k.flushed()
	for member, at := range k.at {
		to := flushed[member]
		if lag, streams := k.relay.Replicator().Lag(member); !streams || lag.Flush > slotPatience {
			to = max(to, k.logical.safe())
		}
		if to <= at {
			continue
		}
		_, err := conn.Exec(ctx, `SELECT pg_replication_slot_advance(slot_name, $2::text::pg_lsn) FROM pg_replication_slots
			WHERE slot_name = $1 AND restart_lsn < $2::text::pg_lsn`, slotOf(flushSlotPrefix, member), to.String())
		if err != nil {
			return err
		}
		k.at[member] = to
	}
	return nil
}

// configure changes settings of the server if they differ from wanted.
func (k *slotKeeper) configure(ctx context.Context, wanted map[string]string) error {
	settings, err := k.pg.Conf().Settings()
	if err != nil {
		return err
	}
	same := true
	for name, value := range wanted {
		same = same && settings[name] == value
	}
	if same {
		return nil
	}
	if err := k.pg.Configure(wanted); err != nil {
		return err
	}
	notify(k.wake) // primary_conninfo depends on these settings
	return k.pg.Reload(ctx)
}

// synchronizesSlots reports whether the server, as a standby, copies logical slots of the primary.
func (k *slotKeeper) synchronizesSlots() bool {
	settings, err := k.pg.Conf().Settings()
	return err == nil && settings["sync_replication_slots"] == "on"
}
