package heliospgx_test

import (
	"fmt"
	"sync"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/internal/driver/engine"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

// The pools of helios-pq and of Driver.Open have no limit of their own.
func TestAPoolFromAHandleKeepsItsLimit(t *testing.T) {
	playWith(t, 1, fmt.Sprint("&pool_max_conns=", engine.NoLimit), func(s *stage) {
		s.pool.DB().SetMaxOpenConns(5)
		pool, err := heliospgx.FromDB(s.pool.DB())
		s.ok(err)
		s.Handle(insert, pgfake.Reply{Fault: pgfake.Fault{Delay: 50 * trip}})
		var running sync.WaitGroup
		for range 32 {
			running.Go(func() {
				if _, err := pool.Exec(s.Context(), insert); err != nil {
					s.Error(err)
				}
			})
		}
		running.Wait()
		if made, limit := pool.Stat().NewConnsCount(), int(pool.Config().MaxConns); made > 5+1 || limit != helios.DefaultConfig().PoolMaxConns {
			s.Errorf("%d connections were made, want 5 and the spare one; a PrimaryPool would have up to %d", made, limit)
		}
	})
}
