package nodes_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
	"github.com/heliosdb/helios/router"
)

// A removed node is no longer probed, so no failed probe can end its unanswered reads. RemoveReplica
// must do so.
func TestRemovingASilentReplicaAbortsItsReads(t *testing.T) {
	stage.Play(t, 3, "", func(s *stage.Stage) {
		s.ReadNode(helios.Node(s.Context(), "n2"), s.DB)
		s.Node(2).Inject(stage.Where, 0, pgfake.Fault{Hang: true})
		s.Node(3).Inject(stage.Where, 0, pgfake.Fault{Delay: stage.Trip})
		reads := make(chan error, 8)
		for range cap(reads) {
			go func() { reads <- s.DB.QueryRow(stage.Where).Scan(new(string)) }()
		}
		s.Pass(stage.Trip / 2)
		s.Node(2).BlackHole()
		for s.Driver.Status().Nodes[1].State != "down" {
			s.Pass(10 * time.Millisecond)
		}
		begun := time.Now()
		if err := s.Driver.RemoveReplica(s.Context(), "n2"); err != nil {
			s.Error(err)
		}
		for range cap(reads) {
			if err := <-reads; err != nil {
				s.Errorf("a read that was running during the removal = %v", err)
			}
		}
		if took := time.Since(begun); took > 10*stage.Trip {
			s.Errorf("the removal took %v, want at most %v", took, 10*stage.Trip)
		}
	})
}

func TestReplicasAreAddedAndRemovedDuringReads(t *testing.T) {
	stage.Play(t, 3, "", func(s *stage.Stage) {
		if err := s.Driver.RemoveReplica(s.Context(), "n1"); err == nil {
			s.Error("the primary was removed")
		}
		s.Node(2).Inject(stage.Where, 1, pgfake.Fault{Delay: time.Second})
		slow := make(chan string, 1)
		go func() { slow <- s.ReadNode(helios.Node(s.Context(), "n2"), s.DB) }()
		s.Pass(100 * time.Millisecond)
		if err := s.Driver.RemoveReplica(s.Context(), "n2"); err != nil {
			s.Errorf("RemoveReplica() = %v", err)
		}
		if got := <-slow; got != "n2" {
			s.Errorf("the running read went to %s, want n2", got)
		}
		s.Pass(stage.Trip)
		if open := s.Node(2).Counters().Open; open != 0 {
			s.Errorf("%d connections to the removed node", open)
		}
		for range 10 {
			if got := s.ReadNode(s.Context(), s.DB); got != "n3" {
				s.Errorf("a read went to %s, want n3", got)
			}
		}
		if err := s.Driver.AddReplica(s.Context(), "n2"); err != nil {
			s.Fatalf("AddReplica() = %v", err)
		}
		if err := s.Driver.AddReplica(s.Context(), "n2:5432"); err == nil {
			s.Error("a node was added twice")
		}
		s.Pass(time.Minute)
		seen := map[string]bool{}
		for range 40 {
			seen[s.ReadNode(s.Context(), s.DB)] = true
		}
		if !seen["n2"] || !seen["n3"] || seen["n1"] {
			s.Errorf("reads went to %v, want n2 and n3", seen)
		}
	})
}

func TestAddReplicaRefusesInvalidAddresses(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		for _, address := range []string{"", "a,b", "helios://x", "127.0.0.1 :1", "db4:notaport", "app@db4", "db4/shop", "db4?x=1"} {
			if err := s.Driver.AddReplica(s.Context(), address); err == nil {
				s.Errorf("AddReplica(%q) = nil, want an error", address)
			}
		}
		if got := len(s.Driver.Status().Nodes); got != 2 {
			s.Errorf("%d nodes after the refused calls, want 2", got)
		}
		for address, want := range map[string]string{
			"db4": "db4:5432", "db5:5433": "db5:5433", "[::1]:5434": "[::1]:5434", "/run/postgresql": "/run/postgresql/.s.PGSQL.5432",
		} {
			if err := s.Driver.AddReplica(s.Context(), address); err != nil || s.NodeSet().Routes().Node(want) == nil {
				s.Errorf("AddReplica(%q) = %v, want a node %s", address, err, want)
			}
		}
	})
}

func TestAddReplicaRefusesMoreNodesThanReadsCanUse(t *testing.T) {
	cfg := helios.DefaultConfig()
	for i := range router.MaxBackends - 1 {
		cfg.Hosts = append(cfg.Hosts, helios.Host{Host: fmt.Sprint("n", i), Port: 5432})
	}
	connector, err := helios.NewConnector(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer connector.Close()
	cluster := connector.Cluster()
	if err := cluster.AddReplica(t.Context(), "last"); err != nil {
		t.Errorf("AddReplica() of node %d = %v", router.MaxBackends, err)
	}
	err = cluster.AddReplica(t.Context(), "surplus")
	if want := "helios: add replica: the cluster already has 256 nodes, the maximum"; err == nil || err.Error() != want {
		t.Errorf("AddReplica() of one node more = %v, want %s", err, want)
	}
	if err := errors.Join(cluster.RemoveReplica(t.Context(), "last:5432"), cluster.AddReplica(t.Context(), "surplus")); err != nil {
		t.Errorf("replacing a node = %v", err)
	}
}
