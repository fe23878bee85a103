package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
)

// startRestarting starts a companion that shows an earlier restart until it gets an order, and then each
// of the given states once. It drops the connection of the first order. It returns the IDs of the orders.
func startRestarting(t *testing.T, states ...failover.Restart) (ids func() []string) {
	t.Helper()
	f := startFake(t)
	var mu sync.Mutex
	var got []string
	mux := http.NewServeMux()
	mux.HandleFunc("GET /health", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("POST /v1/restart", func(w http.ResponseWriter, r *http.Request) {
		var order api.Restart
		json.NewDecoder(r.Body).Decode(&order)
		mu.Lock()
		defer mu.Unlock()
		if got = append(got, order.ID); len(got) == 1 {
			panic(http.ErrAbortHandler)
		}
		states = append([]failover.Restart{{}}, states...) // this companion learns of the order late
		f.tell(w, api.Done{})
	})
	mux.HandleFunc("GET /v1/cluster", func(w http.ResponseWriter, _ *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		o := f.overview
		o.Restart = &failover.Restart{ID: "earlier", Status: failover.RestartDone}
		if len(got) > 1 {
			if states[0].Status != "" {
				o.Restart, states[0].ID = &states[0], got[0]
			}
			states = states[min(1, len(states)-1):]
		}
		f.tell(w, o)
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	t.Setenv("HELIOS_COMPANION", server.URL)
	return func() []string { mu.Lock(); defer mu.Unlock(); return got }
}

func restartAt(status, first, second failover.RestartStatus, reason string) failover.Restart {
	return failover.Restart{Status: status, Reason: reason, Steps: []failover.RestartStep{
		{Node: "n2", Method: failover.RestartReplica, Status: first, Settings: []string{"shared_buffers"}},
		{Node: "n1", Method: failover.RestartInPlace, Status: second},
	}}
}

func TestRestartFollowsItsOwnOrder(t *testing.T) {
	tier.CI(t)
	const running, planned, done, failed = failover.RestartRunning, failover.RestartPlanned, failover.RestartDone, failover.RestartFailed
	waits := restartAt(running, running, planned, "n2 has not caught up")
	const progress = "1/2 restart the replica n2: shared_buffers\n    waiting: n2 has not caught up\n"
	for name, tt := range map[string]struct {
		end         failover.Restart
		args        string
		code        int
		out, stderr string // their beginnings
	}{
		"done":   {restartAt(done, done, done, ""), "", cli.ExitOK, progress + "2/2 restart the primary n1 in place\nrestart done in ", ""},
		"failed": {restartAt(failed, failed, planned, "n2 is not back"), "", cli.ExitFailed, progress, "helios: restart: n2 is not back\nhint: no further"},
		"JSON":   {restartAt(done, done, done, ""), "--json", cli.ExitOK, "{", progress},
	} {
		t.Run(name, func(t *testing.T) {
			ids := startRestarting(t, waits, waits, tt.end)
			code, out, stderr := runHelios(t.Context(), "", strings.Fields("restart --all --timeout 1m "+tt.args)...)
			if code != tt.code || !strings.HasPrefix(out, tt.out) || !strings.HasPrefix(stderr, tt.stderr) {
				t.Errorf("exit code %d, output %q, stderr %q; want %d, %q…, %q…", code, out, stderr, tt.code, tt.out, tt.stderr)
			}
			if got := ids(); len(got) != 2 || got[0] != got[1] || got[0] == "" {
				t.Errorf("IDs of the orders = %q, want the same one twice", got)
			}
		})
	}
}

func TestRestartSendsOnlyWhatWasAsked(t *testing.T) {
	tier.Quick(t)
	for args, want := range map[string]string{
		"":                             "",
		"n2 --all":                     "",
		"--pending --cancel":           "",
		"--all --limit 0":              "",
		"--cancel":                     `POST /v1/restart/cancel {}`,
		"--cancel --dry-run":           `POST /v1/dry-run/restart/cancel {}`,
		"n2 --dry-run --in-place":      `POST /v1/dry-run/restart {"node":"n2","in_place":true,"limit":"5m0s"}`,
		"--pending --dry-run --force ": `POST /v1/dry-run/restart {"pending":true,"force":true,"limit":"5m0s"}`,
	} {
		f := startFake(t)
		code, _, stderr := runHelios(t.Context(), "", strings.Fields("restart "+args)...)
		if got := f.orders(); got != want || (code == cli.ExitUsage) != (want == "") {
			t.Errorf("helios restart %s: exit code %d, %q, sent %q; want %q", args, code, stderr, got, want)
		}
	}
}

func TestStatusShowsRestarts(t *testing.T) {
	tier.Quick(t)
	f := startFake(t)
	f.overview.Restart = new(restartAt(failover.RestartRunning, failover.RestartDone, failover.RestartPlanned, "n2 does not stream"))
	f.overview.Bulletin.Nodes[0].PendingRestart = []string{"max_connections", "server_version"}
	_, out, _ := runHelios(t.Context(), "", "status")
	for _, want := range []string{"restart under way: 2/2 restart the primary n1 in place; waiting: n2 does not stream\n", "pending restart: max_connections, server_version\n"} {
		if !strings.Contains(out, want) {
			t.Errorf("status lacks %q:\n%s", want, out)
		}
	}
}
