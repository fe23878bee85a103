package agent

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/pgctl"
)

// raiseLimits restarts a standby whose replay is paused because limits such as max_wal_senders are lower
// than on the primary. This happens if the companions have raised the limits, only some servers were
// restarted since then, and one of these becomes the primary. A standby with paused replay has old data
// and cannot be promoted.
func (a *Agent) raiseLimits(ctx context.Context) {
	ctx, cancel := context.WithTimeoutCause(ctx, raiseLimit, fmt.Errorf("not done within %v", raiseLimit))
	defer cancel()
	var low []string
	err := a.probeConn.do(ctx, func(conn *pgx.Conn) (err error) {
		low, err = a.pg.LowLimits(ctx, conn)
		return err
	})
	if err != nil || len(low) == 0 {
		return // a user has paused the replay; after an error, the next call checks again
	}
	a.log.WarnContext(ctx, "restarting the replica: its replay is paused because settings are lower than on the primary", "settings", strings.Join(low, "; "))
	if err := a.pg.Stop(ctx, pgctl.Fast); err != nil { // the next step starts it again
		a.log.WarnContext(ctx, "a step failed and will be repeated", "step", "restart", "error", err)
	}
}

// raiseLimit limits the time for raiseLimits.
const raiseLimit = 10 * time.Second

// isPaused reports whether the server is a standby with paused replay.
func (a *Agent) isPaused() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.process.known && a.facts.Recovery && a.facts.Paused
}
