package watch

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// A beacon is a temporary view that the prober has created on a primary. The rows of temporary objects in
// pg_class are replicated like all others. A view has no files, and does not hold back VACUUM.
type beacon struct {
	name string       // random, so that no other timeline has it
	at   wal.Position // of the primary, before the view was committed
}

// beacons is what the watchers of one Prober share about the beacon. The zero value is ready for use.
type beacons struct {
	mu      sync.Mutex
	current *beacon              // guarded by mu; nil for none
	wanted  map[string]time.Time // guarded by mu; the replicas that have asked for a beacon, and their asker.seeking
}

// get returns the beacon of a timeline. If there is none, it notes that the replica wants one, and reports
// whether that is news.
func (m *beacons) get(timeline wal.Timeline, replica string, seeking time.Time) (_ *beacon, news bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.wanted == nil {
		m.wanted = map[string]time.Time{}
	}
	_, known := m.wanted[replica]
	news, m.wanted[replica] = !known, seeking
	if m.current == nil || m.current.at.Timeline != timeline {
		return nil, news
	}
	return m.current, news
}

// needed reports whether a replica that has asked for a beacon is still up, and not known to be on the
// timeline of v.
func (m *beacons) needed(v *topology.View) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, seeking := range m.wanted {
		if i := v.Index(name); i < 0 || (!unproven(v, i) && time.Now().After(seeking)) {
			delete(m.wanted, name)
		}
	}
	return len(m.wanted) > 0
}

func (m *beacons) publish(made *beacon) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.current = made
}

func (m *beacons) withdraw(made *beacon) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.current == made {
		m.current = nil
	}
}

// unproven reports whether node i is a replica of which only a beacon can tell soon that it is on the timeline of v.
func unproven(v *topology.View, i int) bool {
	n := &v.Nodes[i]
	return n.Role == topology.RoleReplica && n.State == topology.StateUp && n.Timeline < v.Timeline && !v.Told.Heard
}

// seekingProbes is the number of probes for which the search for a beacon goes on behind a pooler, where the next probe
// may reach another replica, whose timeline is known.
const seekingProbes = 10

// tendBeacon follows a probe. On the primary it creates or drops the beacon, and on a replica it looks for
// the beacon. A failure says nothing about the node: the next probe tells.
func (w *watcher) tendBeacon(ctx context.Context) {
	v := w.Board.Peek()
	i := v.Index(w.node)
	if !w.Mark || w.asker == nil || i < 0 {
		return
	}
	if w.asker.pooled && unproven(v, i) {
		w.asker.seeking = time.Now().Add(seekingProbes * orDefault(w.Interval, DefaultInterval))
	}
	var step func() error
	switch needed := i == v.Primary && w.beacons.needed(v); {
	case w.asker.hidden && (unproven(v, i) || time.Now().Before(w.asker.seeking)):
		step = func() error { return w.findBeacon(v) }
	case needed && w.asker.made == nil && w.asker.refusing != v.Timeline:
		step = func() error { return w.createBeacon(ctx, v.Timeline) }
	case w.asker.made != nil && (!needed || w.asker.made.at.Timeline != v.Timeline): // a connection to a pooler outlives its server
		step = w.dropBeacon
	default:
		return
	}
	limited, cancel := context.WithTimeout(ctx, orDefault(w.Timeout, DefaultTimeout))
	defer cancel()
	stop := w.asker.closeAfter(limited)
	err := step()
	if _, refused := errors.AsType[*pgconn.PgError](err); !stop() || (err != nil && !refused) {
		w.hangUp()
	}
}

// hiddenReceiverSQL asks whether a WAL receiver runs whose state the user may not see
// (pg_stat_get_wal_receiver in walreceiver.c).
const hiddenReceiverSQL = `SELECT EXISTS (SELECT FROM pg_catalog.pg_stat_wal_receiver WHERE status IS NULL)`

// findBeacon looks for the beacon on a replica, and asks for one if there is none.
func (w *watcher) findBeacon(v *topology.View) error {
	if row, err := w.asker.query(hiddenReceiverSQL, 1); err != nil || string(row[0]) != "t" {
		return err
	}
	m, news := w.beacons.get(v.Timeline, w.node, w.asker.seeking)
	if m == nil {
		if news && v.Primary >= 0 {
			w.Kick(v.Nodes[v.Primary].Name)
		}
		return nil
	}
	row, err := w.asker.query(`SELECT EXISTS (SELECT FROM pg_catalog.pg_class WHERE relname = '`+m.name+`'), `+front.StartedSQL, 2)
	if err != nil || string(row[0]) != "t" {
		return err
	}
	r := reader{row: row}
	if started := r.number(1); w.asker.found[started] != m.at {
		if w.asker.found == nil {
			w.asker.found = map[int64]wal.Position{}
		}
		w.asker.found[started] = m.at
		w.Kick(w.node) // the next probe reports it, with a position that includes the beacon
	}
	return r.err
}

// applyBeacon raises the timeline in the observation of a replica to that of the beacon that it has shown. The
// proof holds as long as the server runs, because it may get other data only while it is stopped.
func (a *asker) applyBeacon(o *topology.Observation) {
	if found := a.found[o.StartedAt.UnixMicro()]; o.Role == topology.RoleReplica && found.Timeline > o.Timeline {
		o.Timeline, o.TimelineLSN = found.Timeline, found.LSN
	}
}

const (
	// eventTriggerSQL asks whether DDL may execute code of the application.
	eventTriggerSQL = `SELECT EXISTS (SELECT FROM pg_catalog.pg_event_trigger WHERE evtenabled <> 'D')`

	// commitLocally begins a text whose commit is flushed, and does not wait for synchronous standbys.
	commitLocally = `SET LOCAL synchronous_commit = local; `

	// beaconAtSQL returns the primary's timeline and position.
	beaconAtSQL = `SELECT pg_catalog.left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_insert_lsn()), 8), pg_catalog.pg_current_wal_flush_lsn()`
)

// createBeacon creates the beacon on the primary. It tries that once for each connection and timeline.
func (w *watcher) createBeacon(ctx context.Context, timeline wal.Timeline) error {
	w.asker.refusing = timeline
	if row, err := w.asker.query(eventTriggerSQL, 1); err != nil || string(row[0]) != "f" {
		return err
	}
	name := "helios_timeline_" + strings.ToLower(rand.Text())
	row, err := w.asker.query(commitLocally+"CREATE TEMPORARY VIEW "+name+" AS SELECT; "+beaconAtSQL, 2)
	if err != nil {
		w.log().DebugContext(ctx, "no temporary view to prove the timeline of replicas", "node", w.node, "error", err)
		return err
	}
	r := reader{row: row}
	m := &beacon{name, wal.Position{Timeline: wal.Timeline(r.hex(0)), LSN: r.lsn(1)}}
	if r.err != nil {
		return r.err
	}
	w.asker.made, w.asker.refusing = m, 0
	w.beacons.publish(m)
	w.Kick("")
	return nil
}

// dropBeacon drops the beacon. If that fails, or a pooler chooses another session, the view ends with its session.
func (w *watcher) dropBeacon() error {
	m := w.asker.made
	w.asker.made = nil
	w.beacons.withdraw(m)
	_, err := w.asker.query(commitLocally+"DROP VIEW IF EXISTS pg_temp."+m.name, 0)
	return err
}
