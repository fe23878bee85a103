package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// ErrHalt makes the agent shut PostgreSQL down, if it is the cause with which the context of [Agent.Run] ends.
var ErrHalt = errors.New("the node is shut down")

// haltLimit is the time for a clean shutdown of PostgreSQL when the node halts.
const haltLimit = 30 * time.Second

// halt shuts PostgreSQL down. The relay must have ended: a shutdown waits for its confirmations.
func (a *Agent) halt(ctx context.Context) {
	limited, cancel := context.WithTimeoutCause(ctx, haltLimit, fmt.Errorf("not done within %v", haltLimit))
	defer cancel()
	if err := a.pg.Stop(limited, pgctl.Fast); err != nil {
		a.log.WarnContext(ctx, "the PostgreSQL server did not shut down cleanly before the end of the node", "error", errors.Join(err, a.pg.HardStop(ctx, endGrace)))
		return
	}
	a.log.InfoContext(ctx, "the PostgreSQL server is shut down")
}
