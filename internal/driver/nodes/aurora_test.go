package nodes_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// These names reach only scripted nodes.
const (
	auroraDomain = ".c9x.eu-west-1.rds.amazonaws.com"
	auroraWriter = "shop.cluster-c9x.eu-west-1.rds.amazonaws.com"
	auroraWrite  = "UPDATE t SET a = 1"
)

type instances = atomic.Pointer[[][]any]

// playAurora is like stage.Play, with three instances. The DSN names only the writer endpoint, which leads to n1 until n1
// runs as a replica.
func playAurora(t *testing.T, params string, isAurora bool, f func(s *stage.Stage, rows *instances)) {
	synctest.Test(t, func(t *testing.T) {
		s, rows := &stage.Stage{T: t, Cluster: pgfake.NewCluster(3), Hosts: []string{auroraWriter}}, new(instances)
		s.Latency = stage.Trip
		defer s.Cluster.Close()
		s.AnswerReads()
		rows.Store(&[][]any{{"n1", nil, nil}, {"n2", 15.0, 1.8}, {"n3", 20.0, 1.8}})
		if s.ActLikeAurora(nil); isAurora {
			s.ActLikeAurora(func() [][]any { return *rows.Load() })
		}
		s.OpenDB(params, helios.WithLookupFunc(func(_ context.Context, host string) ([]string, error) {
			writer := "n1"
			if !s.Node(1).IsPrimary() {
				writer = s.Primary().Name
			}
			return []string{strings.TrimSuffix(strings.Replace(host, auroraWriter, writer, 1), auroraDomain)}, nil
		}))
		defer s.CloseDB()
		s.Pass(2 * time.Second)
		f(s, rows)
	})
}

func TestAuroraNamesItsInstancesAndTheirLag(t *testing.T) {
	playAurora(t, "max_lag=1s", true, func(s *stage.Stage, rows *instances) {
		wantListed(s, auroraWriter+" n2"+auroraDomain+" n3"+auroraDomain)
		if n := s.Driver.Status().Nodes[1]; n.Lag != 15*time.Millisecond || n.Proof != "xid" {
			s.Errorf("n2 has the lag %v and the proof %s, want 15ms and xid", n.Lag, n.Proof)
		}
		rows.Store(&[][]any{{"n1", nil, nil}, {"n2", 5000.0, 1.8}, {"n3", 20.0, 1.8}})
		s.Pass(2 * time.Second)
		for range 5 { // across several probes
			wantReadsOn(s, "n3")
		}
		rows.Store(&[][]any{{"n1", nil, nil}, {"n2", 15.0, 1.8}, {"n3", 20.0, 400.0}})
		s.Pass(2 * time.Second)
		wantListed(s, auroraWriter+" n2"+auroraDomain)
		wantReadsOn(s, "n2")
	})
}

func TestReadsSeeWritesOnAurora(t *testing.T) {
	for _, params := range []string{"", "lsn=lazy", "track=all", "resolve=all"}[:tier.Size(2, 4)] {
		playAurora(t, params, true, func(s *stage.Stage, _ *instances) {
			s.Node(2).FollowAfter(stage.Trip / 4)
			s.Node(3).FollowAfter(300 * time.Millisecond)
			own := helios.WithSessionID(s.Context(), "own")
			for i := range 100 {
				ctx := []context.Context{s.Context(), own}[i%2]
				if i%3 == 0 {
					tx, _ := s.DB.BeginTx(ctx, nil)
					s.Exec(ctx, tx, auroraWrite)
					s.WantError("Commit", tx.Commit(), nil)
				} else {
					s.Exec(ctx, s.DB, auroraWrite)
				}
				for range 2 {
					if want, got := int64(s.Node(1).Position().LSN), stage.One[int64](s, ctx, s.DB, stage.Visible); got < want {
						s.Fatalf("%s: read %d has seen %d, want %d", params, i, got, want)
					}
				}
			}
			if n := len(s.Executed(stage.Visible)) - int(s.Driver.Stats().Reads[auroraWriter+":5432"]); n < 80 {
				s.Errorf("%s: replicas have answered %d of 200 reads; %+v", params, n, s.Driver.Stats())
			}
		})
	}
}

func TestAFailoverOfAuroraNeedsNoChangeOfDNS(t *testing.T) {
	playAurora(t, "", true, func(s *stage.Stage, _ *instances) {
		s.Exec(s.Context(), s.DB, auroraWrite)
		s.Pass(time.Second)
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.Node(3).StopReplay()
		s.Pass(2 * time.Second)
		s.Exec(s.Context(), s.DB, auroraWrite)
		s.WantExecuted(auroraWrite, "n1", "n2")
		wantReadsOn(s, "n2")

		s.Node(1).Follow(s.Node(2)) // now DNS follows
		s.Node(1).Start()
		for range 100 {
			s.Exec(s.Context(), s.DB, auroraWrite)
		}
		s.Pass(time.Minute)
		wantReadsOn(s, "n1")
		wantListed(s, auroraWriter+" n3"+auroraDomain+" n1"+auroraDomain)
	})
}

func TestAClusterOfRDSIsAskedOnlyOnce(t *testing.T) {
	playAurora(t, "", false, func(s *stage.Stage, _ *instances) {
		s.ResetLog()
		s.Pass(time.Minute)
		if st := s.Driver.Status(); st.Members != nil || strings.Contains(s.Told(), "aurora") {
			s.Errorf("Members = %+v; log:\n%s", st.Members, s.Told())
		}
	})
}

func TestAuroraCanSleep(t *testing.T) {
	playAurora(t, sleepy, true, func(s *stage.Stage, _ *instances) {
		fallAsleep(s)
		s.Exec(s.Context(), s.DB, auroraWrite)
		s.Pass(2 * time.Second)
		wantListed(s, auroraWriter+" n2"+auroraDomain+" n3"+auroraDomain)
	})
}
