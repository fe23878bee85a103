package agent

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/server/internal/walarchive"
	"github.com/heliosdb/helios/topology"
)

// An archiveHandover keeps the WAL archive complete when the server ceases to be the primary. It is safe
// for concurrent use.
type archiveHandover struct {
	cfg     Config
	log     *slog.Logger
	pg      *pgctl.Instance
	host    handoverHost
	archive *walarchive.Keeper

	mu        sync.Mutex
	archiving chan struct{} // closed when finishArchiving has ended; nil if it has never run
}

// A handoverHost is what an archiveHandover needs from the agent.
type handoverHost interface {
	inBackground(ctx context.Context, f func(context.Context))
}

// closeArchive records how far the stopped server has archived, before it becomes a standby.
func (h *archiveHandover) closeArchive(ctx context.Context) {
	if err := h.archive.Demote(); err != nil {
		h.log.WarnContext(ctx, "could not check the WAL archive", "error", err)
	}
}

// leaveArchive makes sure that the WAL which the stopped server has not archived gets archived.
func (h *archiveHandover) leaveArchive(ctx context.Context) {
	if ctx.Err() != nil || !h.pg.WAL().HasUnarchived() || h.cfg.successorArchives() {
		return
	}
	ended := make(chan struct{})
	h.mu.Lock()
	h.archiving = ended
	h.mu.Unlock()
	h.host.inBackground(ctx, func(ctx context.Context) {
		defer close(ended)
		h.finishArchiving(ctx)
	})
}

// successorArchives reports whether the next primary archives the WAL that this one leaves. It does
// not if its archive_mode is off, or if its companion or the leader is of an older release.
func (c Config) successorArchives() bool {
	if c.State == nil || c.Bulletin == nil {
		return false
	}
	s := c.State()
	next := s.Primary
	if s.Switchover != nil {
		next = s.Switchover.To
	}
	return slices.ContainsFunc(c.Bulletin().Nodes, func(n topology.Reported) bool {
		return n.Name == next && n.Archive.Enabled() && n.Archive.Complete.Timeline != 0
	})
}

// finishArchiving archives the WAL that the server had not archived when it ended.
func (h *archiveHandover) finishArchiving(ctx context.Context) {
	if err := h.pg.WAL().FinishArchiving(ctx); err != nil {
		h.log.WarnContext(ctx, "WAL of the old primary is missing in the archive", "error", err)
	}
}

// archiveLimit is how long a server waits for finishArchiving() before it is rewound or cloned.
const archiveLimit = 20 * time.Second

// awaitArchiving returns when finishArchiving() has ended, or after archiveLimit. Call it before a
// rewind or a clone, because these remove WAL that is not archived yet.
func (h *archiveHandover) awaitArchiving(ctx context.Context) {
	h.mu.Lock()
	ended := h.archiving
	h.mu.Unlock()
	if ended == nil {
		return
	}
	limit := time.NewTimer(archiveLimit)
	defer limit.Stop()
	select {
	case <-ended:
	case <-limit.C:
	case <-ctx.Done():
	}
}
