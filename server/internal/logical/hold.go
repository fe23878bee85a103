package logical

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/topology"
)

// HoldPrefix begins the name of each hold.
const HoldPrefix = "helios_catalog_"

// holdLimit is how long a hold stays if the replica's slots do not move, or its server does not run.
const holdLimit = 15 * time.Minute

// A hold is a temporary physical slot of a replica on the primary. It keeps the rows of the catalog that the replica's
// logical slots need. It keeps no WAL, and no rows of other tables.
//
// The hold gets its catalog_xmin as hot standby feedback, in a stream that ends at once. The replica's own feedback does not
// serve: it arrives through relays, which stream without a slot. PostgreSQL would then apply it to all tables
// (ProcessStandbyHSFeedbackMessage in walsender.c).
type hold struct {
	name    string
	connect func(ctx context.Context, parameters map[string]string) (*replication.Client, error)

	major  func() int
	exists atomic.Bool // the primary has the slot with its xmin; any goroutine may read this

	noRoom bool                // the primary lacks a free slot or walsender for it
	client *replication.Client // owns the slot; nil if there is none
	xmin   uint32              // its catalog_xmin
	// proven is the transaction from which on the hold has kept all rows of the catalog; 0 for none. It may be later than
	// xmin, because PostgreSQL also accepts a catalog_xmin whose rows it has removed already.
	proven    uint32
	renewedAt time.Time

	stuckXmin  uint32 // catalog_xmin of a slot of the replica that is behind those of the primary
	stuckSince time.Time
}

// holdFacts are what the primary says about a hold.
type holdFacts struct {
	Exists  bool
	Xmin    uint32
	HasRoom bool   // for another slot and its walsender
	NextXID uint64 // with its epoch
}

const holdSQL = `
SELECT count(*) FILTER (WHERE slot_name = $1) > 0, coalesce(min(catalog_xmin::text) FILTER (WHERE slot_name = $1), '0')::bigint,
       count(*) + $2 < current_setting('max_replication_slots')::int
         AND (SELECT count(*) FROM pg_stat_replication) + $2 < current_setting('max_wal_senders')::int,
       pg_snapshot_xmax(pg_current_snapshot())::text::bigint
  FROM pg_replication_slots`

func (h *hold) read(ctx context.Context, primary *pgx.Conn) (f holdFacts, err error) {
	err = primary.QueryRow(ctx, holdSQL, h.name, spareSlots).Scan(&f.Exists, &f.Xmin, &f.HasRoom, &f.NextXID)
	return f, err
}

// horizon returns the oldest transaction from which on the primary has all rows of the catalog; 0 if that is not known.
// originals must have been read after the last call of set.
func (h *hold) horizon(ctx context.Context, primary *pgx.Conn, originals []slot) (uint32, error) {
	horizon := oldestXmin(originals)
	if h.client == nil {
		return horizon, nil
	}
	facts, err := h.read(ctx, primary)
	if err != nil {
		return horizon, err
	}
	if facts.Xmin != h.xmin { // the session has ended, or is with another server
		h.release()
		return horizon, nil
	}
	h.prove(horizon)
	return older(horizon, h.proven), nil
}

// prove notes that the primary had all rows of the catalog from horizon on, while the hold was at xmin. 0 proves nothing.
func (h *hold) prove(horizon uint32) {
	h.proven = older(h.proven, horizon)
	if h.proven != 0 && precedes(h.proven, h.xmin) {
		h.proven = h.xmin
	}
}

// needed returns the catalog_xmin for the hold; 0 for none. local is the oldest one on the replica, and wanted that of the slots
// to be copied. With hot_standby_feedback, PostgreSQL would keep the rows without a time limit, and so does the hold.
func (h *hold) needed(local, wanted uint32, feedback bool) uint32 {
	xmin := older(local, wanted)
	if xmin == wanted {
		h.stuckXmin = 0
		return wanted
	}
	if xmin != h.stuckXmin {
		h.stuckXmin = xmin
		h.stuckSince = time.Now()
	}
	if !feedback && time.Since(h.stuckSince) > holdLimit {
		return wanted
	}
	return xmin
}

// set makes the primary keep the catalog from xmin on. With 0, it releases the hold.
func (h *hold) set(ctx context.Context, primary *pgx.Conn, xmin uint32) error {
	h.renewedAt = time.Now()
	h.noRoom = false
	if xmin == 0 {
		h.release()
	}
	if xmin == h.xmin {
		return nil
	}
	ctx, cancel := limitQueries(ctx)
	defer cancel()
	facts, err := h.read(ctx, primary)
	if err != nil {
		return err
	}
	if h.client == nil {
		h.noRoom = !facts.HasRoom
		if facts.Exists || h.noRoom { // an earlier session may not have ended yet
			return nil
		}
		err = h.open(ctx)
	}
	if err == nil {
		err = h.send(ctx, xmin, facts.NextXID)
	}
	if err != nil {
		h.release()
	}
	h.exists.Store(err == nil)
	return err
}

// problems says why there is no hold, if an operator can change that.
func (h *hold) problems() []topology.Problem {
	if !h.noRoom {
		return nil
	}
	return []topology.Problem{{
		Code: "slot_no_room", What: "the primary has no free slot or walsender to keep the catalog for its logical slots",
		Fix: "raise max_replication_slots and max_wal_senders on all nodes",
	}}
}

// open creates the slot. With keepalives, the primary notices a lost machine, which would otherwise keep its hold for hours.
func (h *hold) open(ctx context.Context) error {
	parameters := map[string]string{
		"application_name": "helios_catalog", "tcp_keepalives_idle": "10", "tcp_keepalives_interval": "5", "tcp_keepalives_count": "4",
	}
	if h.major() >= 14 { // the session is idle between two changes
		parameters["idle_session_timeout"] = "0"
	}
	client, err := h.connect(ctx, parameters)
	if err != nil {
		return err
	}
	h.client = client
	return client.CreateSlot(ctx, h.name, true, false)
}

// send sets the catalog_xmin of the slot. It reports no flush position, so the slot retains no WAL (ProcessStandbyReplyMessage
// in walsender.c).
func (h *hold) send(ctx context.Context, xmin uint32, nextXID uint64) error {
	client := h.client
	defer context.AfterFunc(ctx, func() { client.Close() })() //nolint:errcheck // this ends Next
	id, err := client.Identify(ctx)
	if err != nil {
		return err
	}
	if _, _, err := client.Start(ctx, h.name, id.Flush, 0, ""); err != nil {
		return err
	}
	if h.xmin != 0 && precedes(xmin, h.xmin) { // only 0 lets the value go back (PhysicalReplicationSlotNewXmin in walsender.c)
		h.proven = 0
		err = client.SendFeedback(replication.Feedback{SentAt: time.Now()})
	}
	err = errors.Join(err, client.SendFeedback(replication.Feedback{SentAt: time.Now(), CatalogXmin: withEpoch(xmin, nextXID)}), client.StopCopy())
	for ended := false; err == nil && !ended; {
		var event replication.Event
		event, err = client.Next()
		ended = event.Kind == replication.KindEnd
	}
	h.xmin = xmin
	return err
}

// withEpoch returns the full ID of a transaction that is near another one.
func withEpoch(xid uint32, near uint64) uint64 {
	return near + uint64(int32(xid-uint32(near))) //nolint:gosec // the difference wraps around, as in TransactionIdPrecedes
}

// release ends the hold, if there is one.
func (h *hold) release() {
	if h.client != nil {
		h.client.Close() //nolint:errcheck // the slot ends with the session in any case
	}
	h.exists.Store(false)
	h.client = nil
	h.xmin = 0
	h.proven = 0
}

// HoldsCatalog reports whether the primary keeps the catalog for the slots of this replica now.
func (k *Keeper) HoldsCatalog() bool { return k.hold.exists.Load() }

// ReleaseStaleHold ends the hold if no survey has renewed it for a long time. A restart of the replica needs it meanwhile.
func (k *Keeper) ReleaseStaleHold() {
	k.working.Lock()
	defer k.working.Unlock()
	if time.Since(k.hold.renewedAt) > holdLimit {
		k.hold.release()
	}
}

// Close ends the hold.
func (k *Keeper) Close() {
	k.working.Lock()
	defer k.working.Unlock()
	k.hold.release()
}
