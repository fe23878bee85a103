package engine_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

// These names reach only scripted nodes.
const (
	auroraDomain = ".c9x.eu-west-1.rds.amazonaws.com"
	auroraWriter = "shop.cluster-c9x.eu-west-1.rds.amazonaws.com"
	auroraWrite  = "UPDATE t SET a = 1"
)

type instances = atomic.Pointer[[][]any]

// playAurora is like play, with three instances. The DSN names only the writer endpoint, which leads to n1 until n1
// runs as a replica.
func playAurora(t *testing.T, params string, isAurora bool, f func(s *stage, rows *instances)) {
	synctest.Test(t, func(t *testing.T) {
		s, rows := &stage{T: t, Cluster: pgfake.NewCluster(3), hosts: []string{auroraWriter}}, new(instances)
		s.Latency = trip
		defer s.Cluster.Close()
		s.answerReads()
		rows.Store(&[][]any{{"n1", nil, nil}, {"n2", 15.0, 1.8}, {"n3", 20.0, 1.8}})
		if s.ActLikeAurora(nil); isAurora {
			s.ActLikeAurora(func() [][]any { return *rows.Load() })
		}
		s.open(params, helios.WithLookupFunc(func(_ context.Context, host string) ([]string, error) {
			writer := "n1"
			if !s.Node(1).IsPrimary() {
				writer = s.Primary().Name
			}
			return []string{strings.TrimSuffix(strings.Replace(host, auroraWriter, writer, 1), auroraDomain)}, nil
		}))
		defer s.close()
		s.pass(2 * time.Second)
		f(s, rows)
	})
}

func TestAuroraNamesItsInstancesAndTheirLag(t *testing.T) {
	playAurora(t, "max_lag=1s", true, func(s *stage, rows *instances) {
		s.wantNodes(auroraWriter + " n2" + auroraDomain + " n3" + auroraDomain)
		if n := s.cluster.Status().Nodes[1]; n.Lag != 15*time.Millisecond || n.Proof != "xid" {
			s.Errorf("n2 has the lag %v and the proof %s, want 15ms and xid", n.Lag, n.Proof)
		}
		rows.Store(&[][]any{{"n1", nil, nil}, {"n2", 5000.0, 1.8}, {"n3", 20.0, 1.8}})
		s.pass(2 * time.Second)
		for range 5 { // across several probes
			s.wantReadsOn("n3")
		}
		rows.Store(&[][]any{{"n1", nil, nil}, {"n2", 15.0, 1.8}, {"n3", 20.0, 400.0}})
		s.pass(2 * time.Second)
		s.wantNodes(auroraWriter + " n2" + auroraDomain)
		s.wantReadsOn("n2")
	})
}

func TestReadsSeeWritesOnAurora(t *testing.T) {
	for _, params := range []string{"", "lsn=lazy", "track=all", "resolve=all"} {
		playAurora(t, params, true, func(s *stage, _ *instances) {
			s.Node(2).FollowAfter(trip / 4)
			s.Node(3).FollowAfter(300 * time.Millisecond)
			own := helios.WithSessionID(s.Context(), "own")
			for i := range 100 {
				ctx := []context.Context{s.Context(), own}[i%2]
				if i%3 == 0 {
					tx, _ := s.db.BeginTx(ctx, nil)
					s.exec(ctx, tx, auroraWrite)
					s.wantError("Commit", tx.Commit(), nil)
				} else {
					s.exec(ctx, s.db, auroraWrite)
				}
				for range 2 {
					if want, got := int64(s.Node(1).Position().LSN), one[int64](s, ctx, s.db, visible); got < want {
						s.Fatalf("%s: read %d has seen %d, want %d", params, i, got, want)
					}
				}
			}
			if n := len(s.executed(visible)) - int(s.cluster.Stats().Reads[auroraWriter+":5432"]); n < 80 {
				s.Errorf("%s: replicas have answered %d of 200 reads; %+v", params, n, s.cluster.Stats())
			}
		})
	}
}

func TestAFailoverOfAuroraNeedsNoChangeOfDNS(t *testing.T) {
	playAurora(t, "", true, func(s *stage, _ *instances) {
		s.exec(s.Context(), s.db, auroraWrite)
		s.pass(time.Second)
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.Node(3).StopReplay()
		s.pass(2 * time.Second)
		s.exec(s.Context(), s.db, auroraWrite)
		s.wantExecuted(auroraWrite, "n1", "n2")
		s.wantReadsOn("n2")

		s.Node(1).Follow(s.Node(2)) // now DNS follows
		s.Node(1).Start()
		for range 100 {
			s.exec(s.Context(), s.db, auroraWrite)
		}
		s.pass(time.Minute)
		s.wantReadsOn("n1")
		s.wantNodes(auroraWriter + " n3" + auroraDomain + " n1" + auroraDomain)
	})
}

func TestAClusterOfRDSIsAskedOnlyOnce(t *testing.T) {
	playAurora(t, "", false, func(s *stage, _ *instances) {
		s.ResetLog()
		s.pass(time.Minute)
		if st := s.cluster.Status(); st.Members != nil || strings.Contains(s.told(), "aurora") {
			s.Errorf("Members = %+v; log:\n%s", st.Members, s.told())
		}
	})
}

func TestAuroraCanSleep(t *testing.T) {
	playAurora(t, sleepy, true, func(s *stage, _ *instances) {
		s.fallAsleep()
		s.exec(s.Context(), s.db, auroraWrite)
		s.pass(2 * time.Second)
		s.wantNodes(auroraWriter + " n2" + auroraDomain + " n3" + auroraDomain)
	})
}
