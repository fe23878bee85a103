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
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/config"
	"github.com/heliosdb/helios/server/internal/apifake"
	"github.com/heliosdb/helios/server/internal/page"
	"github.com/heliosdb/helios/topology"
)

func TestOnlyABrowserIsLedFromTheRootToThePage(t *testing.T) {
	handler := api.New(api.Config{Cluster: apifake.New("n1")}) // a replica
	on, off := &Server{api: handler, page: page.New(page.Config{})}, &Server{api: handler}
	const browser = "text/html,application/xhtml+xml,*/*;q=0.8"
	for _, tt := range []struct {
		server               *Server
		method, path, accept string
		want                 int
	}{
		{on, http.MethodGet, "/", browser, http.StatusFound},
		{on, http.MethodGet, "/", "text/html", http.StatusFound},
		{on, http.MethodGet, "/", "text/html, text/*;q=0.5, image/*", http.StatusFound},
		{on, http.MethodGet, "/", "*/*", http.StatusServiceUnavailable}, // a probe of Kubernetes
		{on, http.MethodGet, "/", "text/html, image/gif, */*; q=.2", http.StatusServiceUnavailable},
		{on, http.MethodGet, "/", "", http.StatusServiceUnavailable},
		{on, http.MethodHead, "/", "", http.StatusServiceUnavailable},
		{on, http.MethodOptions, "/", "", http.StatusServiceUnavailable}, // the default check of HAProxy
		{on, http.MethodGet, "/other", browser, http.StatusNotFound},
		{off, http.MethodGet, "/", browser, http.StatusServiceUnavailable},
	} {
		w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), tt.method, tt.path, nil)
		r.Header.Set("User-Agent", "any")
		r.Header.Set("Accept", tt.accept)
		tt.server.clientHandler().ServeHTTP(w, r)
		if to := w.Header().Get("Location"); w.Code != tt.want || (to == "./ui/") != (tt.want == http.StatusFound) {
			t.Errorf("%s %s with Accept: %s = %d to %q, want %d", tt.method, tt.path, tt.accept, w.Code, to, tt.want)
		}
	}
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
