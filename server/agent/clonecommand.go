package agent

import (
	"cmp"
	"context"
	"slices"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/pgctl"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// cloneCommand returns the command for the next clone, or nil if the primary is to be copied. A copy can
// pass all checks and never catch up, for example because the archive has a gap. The same command would
// then make the same copy for ever.
func (a *Agent) cloneCommand(ctx context.Context, primary failover.Member) *pgctl.CloneCommand {
	if len(a.cfg.CloneCommand) == 0 || !a.cfg.CloneCommandOnly && a.clones.isUnproven() && !a.promises.get().CloneWanted {
		return nil
	}
	source := primary
	if a.cfg.Bulletin != nil {
		source.Postgres = cmp.Or(replicaToCopy(a.cfg.Bulletin(), a.cfg.Self), primary.Postgres)
	}
	return &pgctl.CloneCommand{Args: a.cfg.CloneCommand, Source: a.serverConninfo(source), Fallback: func(why error) bool {
		if !a.cfg.CloneCommandOnly {
			a.log.WarnContext(ctx, "clone_command has failed: copying the primary", "error", why)
		}
		return !a.cfg.CloneCommandOnly
	}}
}

// replicaToCopy returns the address of a streaming replica, or "". It prefers the zone of self, and then
// the replica that has replayed the most. The bulletin may be nil.
func replicaToCopy(b *topology.Bulletin, self failover.Member) string {
	if b == nil {
		return ""
	}
	replicas := slices.DeleteFunc(slices.Clone(b.Nodes), func(n topology.Reported) bool {
		return n.Name == self.Name || n.Role != "replica" || n.State != "up" || !n.Streaming || n.Timeline != b.Timeline || n.ApplyDelay != ""
	})
	if near := slices.DeleteFunc(slices.Clone(replicas), func(n topology.Reported) bool { return n.Zone != self.Zone }); len(near) > 0 {
		replicas = near
	}
	if len(replicas) == 0 {
		return ""
	}
	return slices.MaxFunc(replicas, func(a, b topology.Reported) int { return cmp.Compare(a.ReplayLSN, b.ReplayLSN) }).Addr
}

// noteCommand records that clone_command has made a copy while the primary's WAL ended at lsn.
func (c *cloneStatus) noteCommand(lsn wal.LSN) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.catchUp = lsn
}

// noteReplay records the position of a streaming replica.
func (c *cloneStatus) noteReplay(lsn wal.LSN) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if lsn >= c.catchUp {
		c.catchUp = 0
	}
}

// isUnproven reports whether the last copy by clone_command has never caught up.
func (c *cloneStatus) isUnproven() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.catchUp != 0
}
