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

// othersTimeout limits the wait for connections to the other companions.
const othersTimeout = 200 * time.Millisecond

// othersSeemDown reports whether so many other companions refuse connections that the rest cannot
// elect a primary. That is no proof, because a firewall may refuse them too.
func othersSeemDown(ctx context.Context, o Orders) bool {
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
	return int(may.Load()) <= o.Voters/2
}
