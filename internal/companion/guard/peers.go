package guard

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// othersTimeout limits the wait for connections to the other companions. A companion that does not
// answer within this time counts as able to vote.
const othersTimeout = 200 * time.Millisecond

// othersCanElect reports whether the other companions may be able to elect a primary. It counts
// every companion, except those whose port refuses connections: they are certainly not running.
func othersCanElect(ctx context.Context, o Orders) bool {
	ctx, cancel := context.WithTimeout(ctx, othersTimeout)
	defer cancel()
	var may atomic.Int64
	var dialing sync.WaitGroup
	for _, addr := range o.Others {
		dialing.Go(func() {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
			if err == nil {
				conn.Close() //nolint:errcheck // nothing was sent
			}
			if !errors.Is(err, syscall.ECONNREFUSED) {
				may.Add(1)
			}
		})
	}
	dialing.Wait()
	return int(may.Load()) > o.Voters/2
}
