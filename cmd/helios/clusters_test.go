package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/topology"
)

func TestStatusShowsTheClusterOfMostCompanions(t *testing.T) {
	tier.Quick(t)
	view := func(self string, system uint64, leader string, members ...string) api.Overview {
		o := api.Overview{Companion: self, SystemID: system, Leader: api.Leader{Name: leader}, Bulletin: &topology.Bulletin{Primary: leader}}
		for _, name := range members {
			o.Members, o.Epoch, o.Phase, o.Primary = append(o.Members, failover.Member{Name: name}), 1, failover.PhaseReady, leader
		}
		return o
	}
	for name, tt := range map[string]struct {
		first   api.Overview
		problem string
	}{
		"one cluster":                {view("n1", 7, "n2", "n1", "n2", "n3"), ""},
		"n1 is not a member yet":     {view("n1", 0, ""), ""},
		"n1 has a new database":      {view("n1", 8, "n1", "n1"), "two clusters: n1 at"},
		"n1 has a copy of the data":  {view("n1", 7, "n1", "n1"), "two clusters: n1 at"},
		"n1 knows an earlier leader": {view("n1", 7, "n3", "n1", "n2", "n3"), ""},
	} {
		t.Run(name, func(t *testing.T) {
			var addrs []string
			for _, o := range []api.Overview{tt.first, view("n2", 7, "n2", "n1", "n2", "n3"), view("n3", 7, "n2", "n1", "n2", "n3")} {
				server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode(o) }))
				defer server.Close()
				addrs = append(addrs, server.Listener.Addr().String())
			}
			code, out, errs := runHelios(t.Context(), "", "status", "--companion", strings.Join(addrs, ","))
			if !strings.Contains(out, "cluster 7") || !strings.Contains(out, "\nn3 ") || !strings.Contains(errs, tt.problem) || (code == 0) != (tt.problem == "") {
				t.Errorf("status = %d\n%s%s\nwant cluster 7 with n3, and the problem %q", code, out, errs, tt.problem)
			}
		})
	}
}
