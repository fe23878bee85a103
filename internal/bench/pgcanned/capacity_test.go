package pgcanned_test

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/internal/bench/pgcanned"
)

func TestQueriesWaitWhileTheNodeIsBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const each = 20 * time.Millisecond
		c := pgcanned.NewCluster(1)
		c.Node(1).SetCapacity(2, each)
		var took []time.Duration
		var mu sync.Mutex
		var clients sync.WaitGroup
		for range 5 {
			conn := connect(t, c, "n1")
			clients.Go(func() {
				begun := time.Now()
				ask(t, conn, "SELECT id")
				mu.Lock()
				defer mu.Unlock()
				took = append(took, time.Since(begun))
			})
		}
		clients.Wait()
		if want := []time.Duration{each, each, 2 * each, 2 * each, 3 * each}; !slices.Equal(took, want) {
			t.Errorf("5 queries on a node that executes 2 at a time took %v, want %v", took, want)
		}
	})
}

func TestNodesHaveDifferentStartTimes(t *testing.T) {
	const sql = "SELECT pg_postmaster_start_time()"
	c := pgcanned.NewCluster(2)
	if one, two := ask(t, connect(t, c, "n1"), sql), ask(t, connect(t, c, "n2"), sql); one == two {
		t.Errorf("%s = %s on both nodes: drivers take them for one server", sql, one)
	}
}
