package engine_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
)

// Another process writes, and the replica replays it a second later.
func TestFreshReadsSeeTheWritesOfOtherProcesses(t *testing.T) {
	play(t, 2, "consistency=eventual", func(s *stage) {
		s.Node(2).FollowAfter(time.Second)
		producer := &stage{T: t, Cluster: s.Cluster}
		producer.open("")
		defer producer.db.Close()
		producer.exec(s.Context(), producer.db, insert)
		if got := s.node(s.Context(), s.db); got != "n2" {
			t.Errorf("a plain read went to %s, want n2", got)
		}
		ctx, err := helios.Fresh(s.Context(), s.db)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.node(ctx, s.db); got != "n1" {
			t.Errorf("while n2 is behind, a fresh read went to %s, want n1", got)
		}
		s.pass(2 * time.Second)
		if got := s.node(ctx, s.db); got != "n2" {
			t.Errorf("when n2 has caught up, a fresh read went to %s, want n2", got)
		}
	})
}

// The handler of Listen gets a context for the primary. A job that it starts can still use replicas.
func TestFreshReplacesTheHintForThePrimary(t *testing.T) {
	play(t, 2, "", func(s *stage) {
		ctx, err := helios.Fresh(helios.Primary(s.Context()), s.db)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.node(ctx, s.db); got != "n2" {
			t.Errorf("the read went to %s, want n2", got)
		}
	})
}

func TestFreshNeedsPositions(t *testing.T) {
	play(t, 2, "consistency=eventual&lsn=off", func(s *stage) {
		if _, err := helios.Fresh(s.Context(), s.db); err == nil || !strings.Contains(err.Error(), "lsn=eager") {
			t.Errorf("Fresh with lsn=off = %v, want an error with the remedy", err)
		}
		synctest.Wait()
	})
}
