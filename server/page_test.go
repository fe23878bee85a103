package server

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/config"
	"github.com/heliosdb/helios/server/internal/page"
	"github.com/heliosdb/helios/topology"
)

func TestOnlyTheRootLeadsToThePage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		handler := newTestCluster(t, "n1").members["n1"].api
		on, off := &Server{api: handler, page: page.New(page.Config{})}, &Server{api: handler}
		for _, tt := range []struct {
			server                    *Server
			method, path, agent, want string
		}{
			{on, http.MethodGet, "/", "curl", "./ui/"},
			{on, http.MethodGet, "/", "", ""}, // a check of HAProxy that was written for Patroni
			{on, http.MethodGet, "/other", "curl", ""},
			{on, http.MethodOptions, "/", "", ""}, // the default check of HAProxy, which takes a redirect for health
			{off, http.MethodGet, "/", "curl", ""},
		} {
			w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), tt.method, tt.path, nil)
			r.Header.Set("User-Agent", tt.agent)
			tt.server.clientHandler().ServeHTTP(w, r)
			if got := w.Header().Get("Location"); got != tt.want || (w.Code == http.StatusNotFound) != (tt.want == "") {
				t.Errorf("%s %s = %d to %q, want it to lead to %q", tt.method, tt.path, w.Code, got, tt.want)
			}
		}
	})
}

func TestTheLogHasTheAddressOfThePage(t *testing.T) {
	var out strings.Builder
	for _, cfg := range []config.Config{{UI: true, Advertise: "a:1"}, {UI: true, Advertise: "b:1", TLS: "dir"}, {Advertise: "c:1"}} {
		logPage(t.Context(), cfg, slog.New(slog.NewTextHandler(&out, nil)))
	}
	if got := out.String(); !strings.Contains(got, "http://a:1/ui/") || !strings.Contains(got, "https://b:1/ui/") || strings.Contains(got, "c:1") {
		t.Errorf("the log is %q, want the addresses of a and b", got)
	}
}

// A node that was lost together with the last leader never reports to the next one.
func TestANewLeaderKnowsSinceWhenANodeIsAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		state := &failover.State{Members: []failover.Member{{Name: "n1"}}}
		w := newBulletinWriter(&termLog{term: 2})
		w.s.board.post(&topology.Bulletin{Term: 1, Nodes: []topology.Reported{{Name: "n1", State: "up", Age: time.Second}}})
		for term := uint64(2); term <= 3; term++ {
			time.Sleep(time.Minute)
			w.update(state, nil, failover.Leads{Term: term, State: state})
		}
		if n := newestOf(w); n.State != "unknown" || n.Age != 121*time.Second || !strings.HasSuffix(n.Reason, "for 2m1s") {
			t.Errorf("n1 is shown as %s, with the age %v (%s), want unknown for 2m1s", n.State, n.Age, n.Reason)
		}
	})
}
