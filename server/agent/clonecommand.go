package agent

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// cloneCommand returns the command for the next clone, or nil if the primary is to be copied. A copy can
// pass all checks and never catch up, for example because the archive has a gap. The same command would
// then make the same copy for ever.
func (cp *copier) cloneCommand(ctx context.Context, primary failover.Member) *pgctl.CloneCommand {
	promised := cp.promises.get()
	if len(cp.cfg.CloneCommand) == 0 {
		return nil
	}
	neverCaughtUp := promised.CatchUp.LSN != 0 && !promised.CloneWanted
	if neverCaughtUp && !cp.cfg.CloneCommandOnly && hasData(cp.cfg.DataDir) {
		return nil
	}
	source := primary
	if cp.cfg.Bulletin != nil {
		source.Postgres = cmp.Or(replicaToCopy(cp.cfg.Bulletin(), cp.cfg.Self), primary.Postgres)
	}
	return &pgctl.CloneCommand{Args: cp.cfg.CloneCommand, Source: cp.cfg.serverConninfo(source), Accept: cp.promises.setCatchUp, Fallback: func(why error) bool {
		if !cp.cfg.CloneCommandOnly {
			cp.log.WarnContext(ctx, "clone_command has failed: copying the primary", "error", why)
		}
		return !cp.cfg.CloneCommandOnly
	}}
}

// replicaToCopy returns the address of a streaming replica, or "". It prefers the zone of self, and then
// the replica that has replayed the most. The bulletin may be nil.
func replicaToCopy(b *topology.Bulletin, self failover.Member) string {
	if b == nil {
		return ""
	}
	replicas := slices.DeleteFunc(slices.Clone(b.Nodes), func(n topology.Reported) bool {
		streams := n.Role == "replica" && n.State == "up" && n.Streaming
		current := n.Timeline == b.Timeline && n.ApplyDelay == ""
		return n.Name == self.Name || !streams || !current
	})
	if near := slices.DeleteFunc(slices.Clone(replicas), func(n topology.Reported) bool { return n.Zone != self.Zone }); len(near) > 0 {
		replicas = near
	}
	if len(replicas) == 0 {
		return ""
	}
	return slices.MaxFunc(replicas, func(a, b topology.Reported) int { return cmp.Compare(a.ReplayLSN, b.ReplayLSN) }).Addr
}

// noteCaughtUp forgets promise.CatchUp once the running server has reached it.
func (cp *copier) noteCaughtUp() error {
	node := cp.host.current()
	known, at := node.process.known, node.facts.position()
	if !known || !cp.pg.Running() || at.Compare(cp.promises.get().CatchUp) < 0 {
		return nil
	}
	return cp.promises.setCatchUp(wal.Position{})
}

// A strand is a result of the relay's method Stranded.
type strand struct {
	at   wal.LSN
	long time.Duration
}

// noteCloned resets the agent's records of the data that a clone has replaced.
func (cp *copier) noteCloned(ctx context.Context, done pgctl.Rejoined) {
	if done.ByCommand {
		cp.log.InfoContext(ctx, "clone_command has made the copy")
	} else {
		cp.promises.setCatchUp(wal.Position{}) //nolint:errcheck // noteCaughtUp tries again
	}
	at, long := cp.relay.Stranded(cp.cfg.Name) // not before the clone: the relay may have been working on the last request
	cp.mu.Lock()
	defer cp.mu.Unlock()
	cp.replaced = strand{at, long}
}

// stranded is the relay's method Stranded for the local standby. It ignores the requests of data that a
// clone has replaced: the relay remembers them for a while, and the node would be cloned once more.
func (cp *copier) stranded() (at wal.LSN, long time.Duration) {
	at, long = cp.relay.Stranded(cp.cfg.Name)
	cp.mu.Lock()
	defer cp.mu.Unlock()
	if cp.replaced == (strand{at, long}) {
		return 0, 0
	}
	return at, long
}
