package engine_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/router"
)

func TestUnknownFunctionPinsTheSession(t *testing.T) {
	play(t, 2, rare+"&pool_max_conns=2", func(s *stage) {
		s.Handle("SELECT app.set_tenant($1)", pgfake.Row("done"))
		conn := s.session()
		s.exec(s.Context(), conn, "SELECT app.set_tenant($1)", "alice")
		if got := s.node(s.Context(), conn); got != "n1" {
			s.Errorf("a read of the session went to %s, want n1, where its tenant is set", got)
		}
		if got := s.node(s.Context(), s.db); got != "n2" {
			s.Errorf("a read of another session went to %s, want n2", got)
		}
		s.finish(conn)
		time.Sleep(time.Second)
		synctest.Wait()
		s.wantExecuted("RESET ALL", "n1")
	})
}

func TestBuiltInFunctionDoesNotPinTheSession(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.Handle("SELECT nextval('s')", pgfake.Row(int64(1)))
		conn := s.session()
		s.exec(s.Context(), conn, "SELECT nextval('s')")
		s.finish(conn)
		time.Sleep(time.Second)
		synctest.Wait()
		s.wantExecuted("RESET ALL")
	})
}

func TestReadWithoutFallbackAsksForThePositionOfTheWrite(t *testing.T) {
	play(t, 2, rare+"&lsn=lazy&replica_fallback=error", func(s *stage) {
		s.exec(s.Context(), s.db, insert)
		for range 3 {
			if got := s.node(s.Context(), s.db); got != "n2" {
				s.Errorf("the read went to %s, want n2", got)
			}
		}
		if got := s.cluster.Token(); got.LSN != s.Node(1).Position().LSN {
			s.Errorf("the session's token is %v, want the primary's position %v", got, s.Node(1).Position())
		}
	})
}

func TestFirstStatementWaitsForTheFirstProbe(t *testing.T) {
	play(t, 2, "failover_wait=0s", func(s *stage) {
		connector, err := helios.NewConnector(s.config, helios.WithDialFunc(s.Dial), helios.WithLookupFunc(s.Lookup))
		if err != nil {
			s.Fatal(err)
		}
		defer connector.Close()
		conn, err := connector.Connect(s.Context())
		if err != nil {
			s.Fatal(err)
		}
		defer conn.Close()
		if _, err := conn.(*helios.Conn).ExecContext(context.Background(), insert, nil); err != nil { //nolint:forcetypeassert // our connector makes nothing else
			s.Errorf("the first statement of a process = %v", err)
		}
	})
}

func TestExplainLeavesALossToBeReported(t *testing.T) {
	play(t, 3, rare, func(s *stage) {
		session := helios.NewSession()
		ctx := helios.WithSession(s.Context(), session)
		s.node(ctx, s.db)
		view := s.nodes().Latest()
		session.Advance(helios.Token{SystemID: view.SystemID, Timeline: view.Timeline, LSN: view.Nodes[0].CurrentLSN + 1<<20})
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.nodes().ProbeAll()
		time.Sleep(time.Second)
		synctest.Wait()
		for range 2 {
			_, err := s.cluster.Explain(ctx, where)
			s.wantError("Explain", err, helios.ErrWriteLost)
		}
		s.wantError("the read", s.db.QueryRowContext(ctx, where).Scan(new(string)), helios.ErrWriteLost)
		if got := s.node(ctx, s.db); got == "" {
			s.Error("the read after the reported loss returned no node")
		}
	})
}

func TestHealthyNodesStayInUseIfAllProbesFail(t *testing.T) {
	play(t, 2, "", func(s *stage) {
		for _, node := range s.Nodes() {
			node.Inject("~pg_postmaster_start_time", 0, pgfake.Fail("53200", "out of memory"))
		}
		time.Sleep(5 * time.Second)
		synctest.Wait()
		for _, node := range s.cluster.Status().Nodes {
			if node.Healthy {
				s.Fatalf("%+v is healthy, want no healthy node", node)
			}
		}
		s.within(2*trip, "a write", func() { s.exec(s.Context(), s.db, insert) })
		if got := s.node(s.Context(), s.db); got != "n2" {
			s.Errorf("a read went to %s, want n2", got)
		}
		for _, node := range s.Nodes() {
			node.Kill()
		}
		_, err := s.db.ExecContext(s.Context(), insert)
		s.wantError("a write while all nodes are down", err, helios.ErrNoPrimary)
	})
}

func TestAddReplicaRefusesInvalidAddresses(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		for _, address := range []string{"", "a,b", "helios://x", "127.0.0.1 :1", "db4:notaport", "app@db4", "db4/shop", "db4?x=1"} {
			if err := s.cluster.AddReplica(s.Context(), address); err == nil {
				s.Errorf("AddReplica(%q) = nil, want an error", address)
			}
		}
		if got := len(s.cluster.Status().Nodes); got != 2 {
			s.Errorf("%d nodes after the refused calls, want 2", got)
		}
		for address, want := range map[string]string{
			"db4": "db4:5432", "db5:5433": "db5:5433", "[::1]:5434": "[::1]:5434", "/run/postgresql": "/run/postgresql/.s.PGSQL.5432",
		} {
			if err := s.cluster.AddReplica(s.Context(), address); err != nil || s.nodes().Routes().Node(want) == nil {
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

func TestConfigHidesItsPassword(t *testing.T) {
	cfg, err := helios.ParseDSN("helios://app:hush@db1/shop")
	if err != nil {
		t.Fatal(err)
	}
	asJSON, err := json.Marshal(cfg)
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{fmt.Sprint(cfg), fmt.Sprintf("%+v", cfg), fmt.Sprintf("%#v", cfg), string(asJSON)} {
		if strings.Contains(text, "hush") || !strings.Contains(text, "db1") {
			t.Errorf("%s: want the host and no password", text)
		}
	}
}
