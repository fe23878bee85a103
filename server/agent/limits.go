package agent

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/topology"
)

// raiseLimits restarts a standby whose replay is paused because limits such as max_wal_senders are lower
// than on the primary. This happens if the companions have raised the limits, only some servers were
// restarted since then, and one of these becomes the primary. A standby with paused replay has old data
// and cannot be promoted. The result is true if the standby waits for its turn.
func (a *Agent) raiseLimits(ctx context.Context, turn *limitsTurn) (waits bool) {
	ctx, cancel := context.WithTimeoutCause(ctx, raiseLimit, fmt.Errorf("not done within %v", raiseLimit))
	defer cancel()
	var low []string
	err := a.probeConn.do(ctx, func(conn *pgx.Conn) (err error) {
		low, err = a.pg.LowLimits(ctx, conn)
		return err
	})
	if err != nil || len(low) == 0 {
		return false // a user has paused the replay; after an error, the next call checks again
	}
	a.mu.Lock()
	primary := a.assignment.Primary.Name
	a.mu.Unlock()
	if a.cfg.Bulletin != nil && !turn.due(a.Picture(), primary, a.cfg.Bulletin(), a.clock()) {
		return true
	}
	a.log.WarnContext(ctx, "restarting the replica: its replay is paused because settings are lower than on the primary", "settings", strings.Join(low, "; "))
	if err := a.pg.Stop(ctx, pgctl.Fast); err != nil { // the next step starts it again
		a.log.WarnContext(ctx, "a step failed and will be repeated", "step", "restart", "error", err)
	}
	return false
}

// A limitsTurn lets the standbys restart one after the other, in the order of their names. They all pause
// at the same WAL record, and commits need some of them. A paused standby still confirms commits. The
// standbys do not ask the leader, which may be of an earlier release.
type limitsTurn struct {
	startedAt time.Time     // of the postmaster that waits
	since     time.Duration // when it began to wait
}

const (
	turnPatience    = 30 * time.Second // how long a standby waits for each standby before it
	unknownPatience = 5 * time.Second  // how long for one without a report, which a new leader may not have yet
)

// due reports whether the standby of the report may restart: the standbys before it have replayed the
// record at which it has paused, or have had their time. primary is "" while no node is elected.
func (t *limitsTurn) due(self failover.Report, primary string, b *topology.Bulletin, now time.Duration) bool {
	if !t.startedAt.Equal(self.StartedAt) {
		*t = limitsTurn{self.StartedAt, now}
	}
	if b == nil || primary == "" || primary == self.Node {
		return true // a failover may need this standby
	}
	var patience time.Duration
	waits := false
	for i := range b.Nodes {
		n := &b.Nodes[i]
		if n.Name >= self.Node || n.Name == primary || n.Role == "witness" || n.ApplyDelay != "" {
			continue
		}
		if n.State == "unknown" && now-t.since >= unknownPatience {
			continue
		}
		patience += turnPatience
		waits = waits || !n.Streaming || n.ReplayLSN <= self.ReplayLSN
	}
	return !waits || now-t.since >= patience
}

// raiseLimit limits the time for raiseLimits.
const raiseLimit = 10 * time.Second

// isPaused reports whether the server is a standby with paused replay.
func (a *Agent) isPaused() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.process.known && a.facts.Recovery && a.facts.Paused
}
