package relay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

const (
	minBackoff = 50 * time.Millisecond
	maxBackoff = time.Second
)

// errSourceChanged ends a connection because the list of sources has changed or another
// source is better.
var errSourceChanged = errors.New("relay: the source was changed")

// errNoSource reports that the list of sources is empty.
var errNoSource = errors.New("relay: no source is configured")

// follow streams WAL from the sources into the buffer until ctx ends. It returns early only
// for errors that a new attempt cannot solve.
func (r *Relay) follow(ctx context.Context) error {
	failures := 0
	logged := "" // last error that was logged since there was a source
	for ctx.Err() == nil {
		if s := r.salvaging.Swap(nil); s != nil {
			s.end, s.err = r.salvage(ctx)
			close(s.done)
		}
		began := time.Now()
		err := r.followOnce(ctx)
		switch {
		case ctx.Err() != nil:
			return nil //nolint:nilerr // the error is a consequence of the end of ctx
		case errors.Is(err, ErrClosed), errors.Is(err, errUnusable):
			return err
		case errors.Is(err, errSourceChanged):
			r.setSourceState(nil, err)
			continue
		case errors.Is(err, errNoSource):
			r.setSourceState(nil, err)
			select {
			case <-r.resume:
			case <-ctx.Done():
			}
			continue
		}
		logged = r.lost(ctx, err, logged)
		if time.Since(began) > maxBackoff {
			failures = 0
		}
		pause := time.NewTimer(wait.Backoff{First: minBackoff, Longest: maxBackoff}.After(failures))
		select {
		case <-pause.C:
		case <-r.resume:
		case <-ctx.Done():
		}
		pause.Stop()
		failures++
	}
	return nil
}

// lost records that there is no source, and logs the reason. The parameter logged is the text of
// the last logged error. If the error is still the same, and no source was connected since then,
// lost logs it only at debug level. It returns the new text.
func (r *Relay) lost(ctx context.Context, err error, logged string) string {
	before := r.source.Load()
	if before.up {
		r.unresponsive[before.addr] = true // choose has created the map
		logged = ""
	}
	r.log.Log(ctx, unlessLogged(slog.LevelWarn, err, logged), "no source available", "from", before.addr, "error", err)
	r.setSourceState(nil, err)
	return err.Error()
}

// followOnce connects to the best source and streams from it until the connection ends.
func (r *Relay) followOnce(parent context.Context) error {
	ctx, cancel := context.WithCancelCause(parent)
	defer cancel(nil)
	chosen, err := r.choose(ctx)
	if err != nil {
		return err
	}
	client := chosen.client
	defer client.Close() //nolint:errcheck // an error has no consequence
	// Closing the connection ends a blocked read.
	stop := context.AfterFunc(ctx, func() { client.Close() }) //nolint:errcheck // an error has no consequence
	defer stop()
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() {
		select {
		case <-r.resume:
			cancel(errSourceChanged)
		case <-ctx.Done():
		}
	})
	watching.Go(func() { r.watchOthers(ctx, chosen, cancel) })
	at, t, err := r.adopt(ctx, chosen)
	if err != nil {
		return err
	}
	r.behindRelay.Store(chosen.isRelay())
	r.setSourceState(chosen.cfg, nil)
	r.log.InfoContext(ctx, "streaming from source", "from", addr(chosen.cfg), "timeline", t, "at", at, "relay", chosen.isRelay())
	err = r.stream(ctx, chosen, at, t)
	if errors.Is(err, errGone) {
		r.removed = r.buffer.Head()
	}
	if cause := context.Cause(ctx); cause != nil && parent.Err() == nil {
		return cause
	}
	return err
}

// adopt makes the relay continue on the source's branch of history. It returns the position and
// the timeline at which streaming begins.
func (r *Relay) adopt(ctx context.Context, c *candidate) (wal.LSN, wal.Timeline, error) {
	bounded, cancel := context.WithTimeout(ctx, r.cfg.SourceTimeout)
	defer cancel()
	theirs, err := c.branch(bounded)
	if err != nil {
		return 0, 0, err
	}
	r.fetchHistories(bounded, c.client, theirs)
	ours := r.branch.Load()
	if ours == nil {
		return r.beginHere(ctx, theirs)
	}
	head := r.buffer.Head()
	fork := theirs.fork(ours)
	switch last, ok := theirs.span(ours.timeline()); {
	case r.startOver.Swap(false):
	case ok && theirs.timeline() == ours.timeline() && fork != noEnd:
		return 0, 0, fmt.Errorf("relay: the source is on timeline %s, but its history forked at %s: a different branch of the same number", theirs.timeline(), fork)
	case ok && fork == last.end && r.removed == head && theirs.start() > head:
		r.log.WarnContext(ctx, "the source has removed the next WAL: leaving a gap, and replicas before it need another source",
			"at", head, "next", theirs.start(), "timeline", theirs.timeline())
		theirs.generation = ours.generation
		return r.beginHere(ctx, theirs)
	case ok && fork == last.end:
		if head > fork {
			r.log.WarnContext(ctx, "discarding relayed WAL after the fork, which is not in the source's history",
				"fork", fork, "was", head, "timeline", theirs.timeline())
			if err := r.replicator.Advance(ours.timeline(), fork); err != nil {
				return 0, 0, err
			}
		}
		// Continue at the end of the relayed WAL, on the relay's own timeline. The source reports
		// where this timeline ends and which one follows. The subscribers must learn both, even if
		// no WAL of this timeline is left.
		renewed := *ours
		renewed.identity = theirs.identity
		renewed.identity.Timeline = ours.timeline()
		renewed.files = theirs.files // theirs.files now has our files too
		r.setBranch(&renewed)
		return min(head, fork), ours.timeline(), nil
	}
	r.log.WarnContext(ctx, "starting over: the source's history does not contain the relayed WAL", "timeline", theirs.timeline(), "was", ours.timeline(), "fork", fork)
	theirs.generation = ours.generation + 1
	r.disconnect(&replication.Error{Code: "57P01", Message: fmt.Sprintf("requested timeline %s is not in this server's history", ours.timeline())})
	return r.beginHere(ctx, theirs)
}

// merged returns the files of both maps.
func merged(a, b map[wal.Timeline][]byte) map[wal.Timeline][]byte {
	of := maps.Clone(a)
	maps.Copy(of, b)
	return of
}

// beginHere starts with an empty buffer. It begins where the spool ends. Without a usable spool
// it begins at the start of the segment that the source is writing, because standbys begin at
// the start of a segment.
func (r *Relay) beginHere(ctx context.Context, b *branch) (wal.LSN, wal.Timeline, error) {
	at, t, err := r.openSpool(ctx, b, b.start())
	if err != nil {
		return 0, 0, err
	}
	if err := r.buffer.Reset(at); err != nil {
		return 0, 0, err
	}
	begun := *b
	if t != b.timeline() {
		// The spool is on an older timeline. The source will report where that timeline ends.
		if err := begun.read(t, b.files[t]); err != nil {
			return 0, 0, err
		}
	}
	if err := r.replicator.Advance(t, at); err != nil {
		return 0, 0, err
	}
	r.replicator.arrivals.forget()
	if r.spool != nil {
		r.replicator.spool(r.spool.Flushed())
	}
	r.setBranch(&begun)
	return at, t, nil
}

// branch asks the source for its history.
func (c *candidate) branch(ctx context.Context) (*branch, error) {
	var file []byte
	if c.id.Timeline > 1 {
		var err error
		if file, err = c.client.History(ctx, c.id.Timeline); err != nil && !isUndefinedFile(err) {
			return nil, err
		}
	}
	return newBranch(c.id, file)
}

// isUndefinedFile reports whether err means that the server has no such history file. After
// pg_resetwal or pg_upgrade, the first timeline of a cluster may be greater than 1 and has no
// history file.
func isUndefinedFile(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pgErr.Code == "58P01"
}

// fetchHistories fetches missing history files of the branch's timelines. A standby on an
// old timeline asks for all of them.
func (r *Relay) fetchHistories(ctx context.Context, client *replication.Client, b *branch) {
	if have := r.branch.Load(); have != nil && !r.startOver.Load() {
		b.files = merged(have.files, b.files)
	}
	for _, s := range b.spans {
		if s.timeline <= 1 || b.files[s.timeline] != nil {
			continue
		}
		file, err := client.History(ctx, s.timeline)
		if err != nil {
			r.log.WarnContext(ctx, "the source has no history file for a timeline: replicas on older timelines cannot follow", "timeline", s.timeline, "error", err)
			continue
		}
		b.files[s.timeline] = file
	}
}

// advance makes b the relay's branch. The newest timeline of b begins at the given position.
func (r *Relay) advance(b *branch, at wal.LSN) error {
	// End the old timeline in the buffer before the branch changes. Otherwise a session could treat
	// WAL that is about to be dropped as WAL of the new timeline.
	if err := r.replicator.Advance(b.timeline(), at); err != nil {
		return err
	}
	r.setBranch(b)
	return nil
}

// stream reads WAL from the given position on, beginning on timeline t. It continues on the
// timelines that follow, until the connection ends.
func (r *Relay) stream(ctx context.Context, c *candidate, at wal.LSN, t wal.Timeline) error {
	for {
		started, next, err := r.begin(ctx, c, at, t)
		if err != nil {
			return err
		}
		if started {
			if next, err = r.receive(ctx, c); err != nil {
				return gone(err)
			}
		}
		if next.Timeline == 0 {
			return errors.New("relay: the source ended the stream without naming the next timeline")
		}
		if err := r.nextTimeline(ctx, c, t, next); err != nil {
			return err
		}
		at, t = next.LSN, next.Timeline
	}
}

// begin sends START_REPLICATION to the source.
func (r *Relay) begin(ctx context.Context, c *candidate, at wal.LSN, t wal.Timeline) (bool, wal.Position, error) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.SourceTimeout)
	defer cancel()
	return c.client.Start(ctx, "", at, t, c.options)
}

// nextTimeline switches from timeline t to the next one of the source.
func (r *Relay) nextTimeline(ctx context.Context, c *candidate, t wal.Timeline, next wal.Position) error {
	if next.Timeline <= t {
		return fmt.Errorf("relay: the source says that timeline %s follows %s", next.Timeline, t)
	}
	if err := c.list.check(next.Timeline); err != nil {
		return err
	}
	bounded, cancel := context.WithTimeout(ctx, r.cfg.SourceTimeout)
	defer cancel()
	file, err := c.client.History(bounded, next.Timeline)
	if err != nil {
		return err
	}
	b := *r.branch.Load()
	if err := b.read(next.Timeline, file); err != nil {
		return err
	}
	if got := b.after(t); got != next {
		return fmt.Errorf("relay: the source says that timeline %s ends at %s, but the history of timeline %s says %s", t, next, next.Timeline, got)
	}
	if head := r.buffer.Head(); head < next.LSN {
		return fmt.Errorf("relay: the source says that timeline %s ends at %s, but WAL was received only up to %s", t, next.LSN, head)
	}
	r.log.InfoContext(ctx, "switching to the next timeline", "timeline", t, "at", next.LSN, "next", next.Timeline)
	return r.advance(&b, next.LSN)
}
