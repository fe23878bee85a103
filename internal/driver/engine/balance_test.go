package engine_test

import (
	"sync"
	"testing"
	"testing/synctest"

	"github.com/heliosdb/helios"
)

func TestStatementsThatWaitForAConnectionCountAsLoad(t *testing.T) {
	for _, balance := range []string{"least_conns", "round_robin", "random"} {
		t.Run(balance, func(t *testing.T) {
			play(t, 3, rare+"&share_reads=off&pool_max_conns=1&balance="+balance, func(s *stage) {
				for _, replica := range s.Nodes()[1:] {
					one[string](s, s.Context(), s.db, where, helios.OnNode(replica.Name)) // makes the only connection
				}
				s.within(8*trip, "16 reads on two replicas with a connection each", func() {
					var reads sync.WaitGroup
					for range 16 {
						reads.Go(func() { s.node(s.Context(), s.db) })
						synctest.Wait() // the read runs or waits for a connection
					}
					reads.Wait()
				})
			})
		})
	}
}
