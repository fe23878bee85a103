package nodes_test

import (
	"sync"
	"testing"
	"testing/synctest"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

func TestStatementsThatWaitForAConnectionCountAsLoad(t *testing.T) {
	for _, balance := range []string{"least_conns", "round_robin", "random"} {
		t.Run(balance, func(t *testing.T) {
			stage.Play(t, 3, stage.Rare+"&share_reads=off&pool_max_conns=1&balance="+balance, func(s *stage.Stage) {
				for _, replica := range s.Nodes()[1:] {
					stage.One[string](s, s.Context(), s.DB, stage.Where, helios.OnNode(replica.Name)) // makes the only connection
				}
				s.Within(8*stage.Trip, "16 reads on two replicas with a connection each", func() {
					var reads sync.WaitGroup
					for range 16 {
						reads.Go(func() { s.ReadNode(s.Context(), s.DB) })
						synctest.Wait() // the read runs or waits for a connection
					}
					reads.Wait()
				})
			})
		})
	}
}
