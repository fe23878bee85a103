package agent

import (
	"cmp"
	"context"
	"fmt"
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
func (a *Agent) cloneCommand(ctx context.Context, primary failover.Member) *pgctl.CloneCommand {
	promised := a.promises.get()
	if len(a.cfg.CloneCommand) == 0 || (promised.CatchUp.LSN != 0 && !promised.CloneWanted && !a.cfg.CloneCommandOnly && a.HasData()) {
		return nil
	}
	source := primary
	if a.cfg.Bulletin != nil {
		source.Postgres = cmp.Or(replicaToCopy(a.cfg.Bulletin(), a.cfg.Self), primary.Postgres)
	}
	return &pgctl.CloneCommand{Args: a.cfg.CloneCommand, Source: a.serverConninfo(source), Accept: a.setCatchUp, Fallback: func(why error) bool {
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

// checkCaughtUp returns an error if the node is at p with a copy by clone_command that has not caught up.
// It may have confirmed commits that the copy lacks, so its position must not count in an election.
func (a *Agent) checkCaughtUp(p wal.Position) error {
	if need := a.promises.get().CatchUp; p.Compare(need) < 0 {
		return fmt.Errorf("its data is a copy by clone_command that has not reached %s yet", need)
	}
	return nil
}

// noteCaughtUp forgets promise.CatchUp once the running server has reached it.
func (a *Agent) noteCaughtUp() error {
	a.mu.Lock()
	known, at := a.process.known, a.facts.position()
	a.mu.Unlock()
	if !known || !a.pg.Running() || at.Compare(a.promises.get().CatchUp) < 0 {
		return nil
	}
	return a.setCatchUp(wal.Position{})
}

func (a *Agent) setCatchUp(at wal.Position) error {
	return a.promises.change(func(p *promise) { p.CatchUp = at })
}

// A strand is a result of the relay's method Stranded.
type strand struct {
	at   wal.LSN
	long time.Duration
}

// noteCloned resets the agent's records of the data that a clone has replaced.
func (a *Agent) noteCloned(ctx context.Context, done pgctl.Rejoined) {
	if done.ByCommand {
		a.log.InfoContext(ctx, "clone_command has made the copy")
	} else {
		a.setCatchUp(wal.Position{}) //nolint:errcheck // noteCaughtUp tries again
	}
	at, long := a.relay.Stranded(a.cfg.Name) // not before the clone: the relay may have been working on the last request
	a.clones.mu.Lock()
	defer a.clones.mu.Unlock()
	a.clones.replaced = strand{at, long}
}

// stranded is the relay's method Stranded for the local standby. It ignores the requests of data that a
// clone has replaced: the relay remembers them for a while, and the node would be cloned once more.
func (a *Agent) stranded() (at wal.LSN, long time.Duration) {
	at, long = a.relay.Stranded(a.cfg.Name)
	a.clones.mu.Lock()
	defer a.clones.mu.Unlock()
	if a.clones.replaced == (strand{at, long}) {
		return 0, 0
	}
	return at, long
}
