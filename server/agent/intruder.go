package agent

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/wait"
)

// intruderInterval is how often watchIntruders looks for a server that another program has started.
const intruderInterval = 200 * time.Millisecond

// errIntruder is the cause when watchIntruders ends a context.
var errIntruder = errors.New("another program has started PostgreSQL, which would have changed the files; it was stopped")

// watchIntruders ends every server that another program starts while the companion rewinds or replaces
// the data directory. Such a server may be an old primary that takes writes. When watchIntruders has
// ended a server, it also ends the returned context. Call done when the work is finished.
func (cp *copier) watchIntruders(ctx context.Context) (watched context.Context, done func()) {
	watched, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		for wait.For(watched, intruderInterval) == nil {
			pid, err := cp.pg.EndIntruder(watched)
			if pid == 0 {
				continue // no server, or an error because postmaster.pid is being written: look again
			}
			cp.log.WarnContext(ctx, "stopped a PostgreSQL that another program has started while its files were being replaced", "pid", pid, "error", err)
			cancel(errIntruder)
		}
	})
	return watched, func() {
		cancel(nil)
		watching.Wait()
	}
}
