package walarchive

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/companion/pgwal"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// A Config connects a keeper to its node and to the cluster.
type Config struct {
	Name     string // of the node
	StateDir string // the companion's directory
	Server   *pgctl.Instance
	Node     func() Node
	Bulletin func() *topology.Bulletin // the newest one; never nil
	// Connect opens an SQL connection to the server of another member.
	Connect func(ctx context.Context, member string) (*pgx.Conn, error)
	Log     *slog.Logger
}

// A Node is what the companion knows about its server.
type Node struct {
	Up        bool // the server answers and belongs to the cluster; if false, the other fields have no meaning
	StartedAt time.Time
	SystemID  uint64
	Timeline  wal.Timeline
	Standby   bool
	Serving   bool // the server is the primary of an epoch that is ready
	Planned   bool // the last change of the primary was a switchover
}

// A Keeper does one node's part to keep the archive complete. Its exported methods are safe for
// concurrent use.
type Keeper struct {
	cfg    Config
	stored *recordFile
	notes  notes
	state  atomic.Pointer[wal.Archive] // result of the last round; nil before the first

	// Only Run uses these fields.
	conn       *pgx.Conn // owns standbySlot; nil if there is none
	offSince   time.Time // start time of a server that has archive_mode = off
	wasStandby bool      // the server was a standby since it was last the primary
	unreported time.Time // since when the primary has reported nothing about the archive; zero if it has
	nextFetch  time.Time
	backlog    *backlog // nil unless the server is the primary

	nextRescue    time.Time // when a saved segment may be archived again after a failure
	rescueProblem string    // why the last one was not archived
}

// New returns a keeper that is not running yet.
func New(cfg Config) *Keeper {
	k := &Keeper{cfg: cfg, stored: openRecordFile(filepath.Join(cfg.StateDir, "archive.json")), notes: notes{cfg.Server}}
	// The server may not run, and the next primary needs to know how far it has archived.
	if rec := k.stored.get(); rec != (record{}) {
		k.publishStored(rec.SystemID, rec.SegmentSize) //nolint:errcheck // the rounds report it
	}
	return k
}

// publishStored publishes what is known without a running server. A primary gives up a file when all nodes follow it
// and none reports the file, and a server may follow before its first round.
func (k *Keeper) publishStored(system uint64, size wal.SegmentSize) error {
	saved, err := k.savedSegments(system, size)
	r := round{result: wal.Archive{Mode: "on"}}
	if len(saved) > 0 {
		r.result.Saved, r.result.SavedDir = spansOf(saved), k.cfg.Server.WAL().Unarchived(system).Path()
	}
	return errors.Join(err, k.publish(&r))
}

// State returns what the node knows about the archive, or nil if it knows nothing yet.
func (k *Keeper) State() *wal.Archive {
	rec := k.stored.get() // first, because Complete passes a gap only after the gap is published
	last := k.state.Load()
	if last == nil {
		return nil
	}
	s := *last
	s.SystemID, s.Complete, s.Archived = rec.SystemID, rec.Complete, rec.Archived
	if rec.Rescued != "" {
		s.Rescued = strings.Fields(rec.Rescued)
	}
	return &s
}

// Demote records how far a stopped server has archived as the primary. Call it before the server
// becomes a standby: a rewind and a standby mark files as done that are not archived.
func (k *Keeper) Demote() error {
	files, _ := k.cfg.Server.WAL().Files() // without pg_wal there is no evidence
	return k.stored.change(func(r *record) {
		if r.Demoted || r.Archived.Timeline == 0 {
			return
		}
		r.Archived = archivedUpTo(r.Archived, r.SegmentSize, files)
		r.Demoted = true
	})
}

// archivedUpTo returns how far a primary has archived its timeline, if it had archived it up to from.
// A primary removes only archived segments, and its shutdown checkpoint may have removed the newest ones.
func archivedUpTo(from wal.Position, size wal.SegmentSize, files map[string]pgwal.File) wal.Position {
	var newest wal.LSN
	for name := range files {
		if t, start, err := size.Parse(name); err == nil && t == from.Timeline {
			newest = max(newest, start)
		}
	}
	for {
		if f := files[size.Name(from.Timeline, from.LSN)]; !f.Done && (f.Exists || from.LSN >= newest) {
			return from
		}
		from.LSN = size.End(from.LSN)
	}
}

// Times between two rounds. Files that a primary archives in the last interval before it fails are
// offered to the archive a second time.
const (
	interval     = 500 * time.Millisecond
	busyInterval = 100 * time.Millisecond // while the archiver has files of an earlier primary
	offInterval  = time.Second
)

// roundTimeout limits a round.
const roundTimeout = 5 * time.Minute

// Run works until ctx ends.
func (k *Keeper) Run(ctx context.Context) {
	defer k.disconnect()
	failures := 0
	for ctx.Err() == nil {
		err := k.step(ctx)
		if failures++; err == nil {
			failures = 0
		}
		if failures == reportedFailure && ctx.Err() == nil {
			k.cfg.Log.WarnContext(ctx, "could not check the WAL archive", "error", err)
		}
		if last := k.state.Load(); failures >= reportedFailure && last.Enabled() {
			s := *last
			s.Problem, _, _ = strings.Cut("its companion cannot check the archive: "+err.Error(), "\n")
			k.state.Store(&s)
		}
		wait.For(ctx, wait.Next(k.pause()))
	}
}

// reportedFailure is the number of failed rounds in a row that is reported. Single rounds fail
// whenever the server stops.
const reportedFailure = 10

func (k *Keeper) pause() time.Duration {
	switch {
	case !k.offSince.IsZero():
		return offInterval
	case k.backlog != nil && k.backlog.isOffering():
		return busyInterval
	}
	return interval
}

func (k *Keeper) disconnect() {
	if k.conn != nil {
		ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
		defer cancel()
		k.conn.Close(ctx) //nolint:errcheck // no data depends on it
		k.conn = nil
	}
}

// A round is one look at the server, and its result.
type round struct {
	node     Node
	server   server
	chain    chain
	dir      map[string]pgwal.File
	bulletin *topology.Bulletin
	others   []topology.Reported // the other members that have a server
	complete wal.Position        // zero if unknown
	result   wal.Archive
}

// received is the state of a file that came from another server.
var received = pgwal.File{Exists: true, Done: true}

// step performs one round.
func (k *Keeper) step(ctx context.Context) (err error) {
	r := round{node: k.cfg.Node()}
	if !r.node.Up || r.node.StartedAt.Equal(k.offSince) { // archive_mode changes only with a restart
		return nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, roundTimeout, errors.New("not done within 5 minutes"))
	defer cancel()
	if k.conn == nil || k.conn.IsClosed() {
		k.conn, err = k.cfg.Server.ConnectSafely(ctx)
		if err != nil {
			return err
		}
	}
	r.server, err = readServer(ctx, k.conn)
	if err != nil || r.server.standby != r.node.Standby {
		return err // without an error, the server is being promoted
	}
	r.result.Mode, k.offSince = r.server.mode, time.Time{}
	if !r.result.Enabled() {
		if err := release(ctx, k.conn, primarySlot); err != nil {
			return err
		}
		k.offSince, k.backlog = r.node.StartedAt, nil
		k.disconnect()
		k.state.Store(&wal.Archive{Mode: r.server.mode})
		return k.stored.change(func(rec *record) { *rec = record{} })
	}
	if err := k.look(&r); err != nil {
		return err
	}
	switch {
	case r.server.standby:
		err = k.asStandby(ctx, &r)
	case r.node.Serving:
		err = k.asPrimary(ctx, &r)
	}
	return errors.Join(err, k.publish(&r))
}

// look reads the files, and finds the furthest position up to which any node knows the archive to be
// complete.
func (k *Keeper) look(r *round) (err error) {
	r.chain, err = readChain(k.cfg.Server.WAL().Path(), r.node.Timeline, r.server.segmentSize)
	if err != nil {
		return err
	}
	r.dir, err = k.cfg.Server.WAL().Files()
	if err != nil {
		return err
	}
	r.bulletin = k.cfg.Bulletin()
	if rec := k.stored.get(); rec.SystemID == r.node.SystemID {
		r.complete = r.chain.clamp(rec.Complete)
	}
	for _, n := range r.bulletin.Nodes {
		if n.Name == k.cfg.Name || n.Role == "witness" {
			continue
		}
		if n.Archive != nil && n.Archive.SystemID != r.node.SystemID && n.Archive.Enabled() {
			n.Archive = nil
		}
		r.others = append(r.others, n)
		// For its own timeline a primary has better evidence. After a forced failover, another node
		// may even know a different timeline with that number.
		if n.Archive == nil || (!r.server.standby && n.Archive.Complete.Timeline == r.node.Timeline) {
			continue
		}
		if at := r.chain.clamp(n.Archive.Complete); at.Compare(r.complete) > 0 {
			r.complete = at
		}
	}
	return nil
}

// isProven reports whether a node, this one included, has itself archived the file.
func (k *Keeper) isProven(r *round, name string) bool {
	if k.rescued(r).have(name) {
		return true
	}
	if rec := k.stored.get(); rec.SystemID == r.node.SystemID && covers(rec.Archived, r.chain.size, name) {
		return true
	}
	return slices.ContainsFunc(r.others, func(n topology.Reported) bool {
		return n.Archive != nil && covers(n.Archive.Archived, r.chain.size, name)
	})
}

// save changes the record, and stores the position of the round in it.
func (k *Keeper) save(r *round, edit func(*record)) error {
	return k.stored.change(func(rec *record) {
		if rec.SystemID != r.node.SystemID {
			*rec = record{SystemID: r.node.SystemID}
		}
		rec.SegmentSize, rec.Complete = r.chain.size, r.complete
		edit(rec)
	})
}

// publish makes the result of a round visible, together with the notes.
func (k *Keeper) publish(r *round) error {
	gaps, err := k.notes.gaps()
	copies, listErr := k.notes.copies()
	err = errors.Join(err, listErr)
	r.result.Missing = gaps
	for _, name := range copies {
		switch {
		case slices.Contains(gaps, name):
		case k.isProven(r, name):
			err = errors.Join(err, k.notes.dropCopy(name))
		default:
			r.result.Unverified = append(r.result.Unverified, name)
		}
	}
	if len(r.result.Missing)+len(r.result.Unverified) > 0 {
		r.result.Dir = k.cfg.Server.WAL().ArchiveDir()
	}
	k.state.Store(&r.result)
	return err
}
