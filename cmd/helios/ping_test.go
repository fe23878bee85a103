package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestPingShowsEveryNode(t *testing.T) {
	tier.CI(t)
	cluster := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	pgtest.OK(t, cluster.Primary().Exec(ctx, "SELECT txid_current()")) // the replica must replay a commit after its start
	pgtest.OK(t, cluster.WaitCaughtUp(ctx))
	awaitText(t, "a little less than a read of one row", func() string { _, out, _ := runHelios(ctx, "", "ping", cluster.DSN()); return out })
	code, out, stderr := runHelios(ctx, "", "ping", cluster.DSN())
	lines := strings.Split(out, "\n")
	if code != cli.ExitOK || len(lines) < 4 || !strings.Contains(out, "add consistency=global") {
		t.Fatalf("ping = %d, %q:\n%s", code, stderr, out)
	}
	for i, role := range []string{"primary", "replica"} {
		fields := strings.Fields(lines[i+1])
		if fields[0] != cluster.Nodes[i].Addr() || fields[1] != role || fields[2] != "up" {
			t.Errorf("line of %s: %q, want it up as a %s", cluster.Nodes[i].Name, lines[i+1], role)
		}
	}
	pgtest.OK(t, cluster.Kill(cluster.Primary()))
	code, out, stderr = runHelios(ctx, "", "ping", cluster.DSN(), "--json")
	var status answer
	if err := json.Unmarshal([]byte(out), &status); err != nil {
		t.Fatalf("%v in %s", err, out)
	}
	if code != cli.ExitFailed || !strings.Contains(stderr, "no node is a primary") {
		t.Errorf("ping without a primary = %d, %q, want %d", code, stderr, cli.ExitFailed)
	}
	if status.Primary != "" || status.Nodes[0].State != "down" || status.Nodes[1].Role != "replica" {
		t.Errorf("ping without a primary: %+v", status)
	}
}

func TestPingDoesNotWaitForASilentNode(t *testing.T) {
	tier.CI(t)
	cluster := pgtest.New(t, pgtest.Options{Replicas: 1, Proxied: true})
	cluster.Nodes[1].Proxy.BlackHole()
	code, out, stderr := runHelios(pgtest.Context(t), "", "ping", cluster.DSN("probe_timeout=1h"), "--timeout", "300ms")
	if code != cli.ExitOK || !strings.Contains(out, cluster.Nodes[0].Addr()) {
		t.Errorf("ping = %d, %q, want the primary's answer:\n%s", code, stderr, out)
	}
	if !strings.Contains(out, "300ms") {
		t.Errorf("the output does not say why the replica did not answer:\n%s", out)
	}
}

func TestPingShowsTheCompanion(t *testing.T) {
	tier.Quick(t)
	var failed atomic.Bool
	companion := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if failed.Load() {
			panic(http.ErrAbortHandler)
		}
		fmt.Fprintln(w, `{"companion":"n1","epoch":7,"term":1,"seq":1}`)
		http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}))
	defer companion.Close()
	addr := companion.Listener.Addr().String()
	_, out, _ := runHelios(pgtest.Context(t), "", "ping", "helios://"+closingServer(t)+"/?sslmode=disable&companion="+addr)
	if !strings.Contains(out, "companions: n1 ") {
		t.Errorf("the output does not show the companion's bulletin:\n%s", out)
	}
	failed.Store(true)
	_, out, _ = runHelios(pgtest.Context(t), "", "ping", "--json", "helios://"+closingServer(t)+"/?sslmode=disable&companion="+addr)
	var status answer
	if err := json.Unmarshal([]byte(out), &status); err != nil || status.Companion == nil || status.Companion.Reason == "" {
		t.Errorf("ping with a companion that has failed: %v in\n%s", err, out)
	}
}

func TestPingConcealsThePassword(t *testing.T) {
	tier.Quick(t)
	status := helios.Status{Nodes: []helios.NodeStatus{{Reason: "cannot log in with geheim"}}}
	for password, want := range map[string]string{
		"geheim": "cannot log in with …",
		"":       "cannot log in with geheim",
	} {
		if got := answerOf(status, password).Nodes[0].Reason; got != want {
			t.Errorf("with password %q the reason is %q, want %q", password, got, want)
		}
	}
}

func TestPingFailsWithoutAPrimary(t *testing.T) {
	tier.Quick(t)
	for name, tt := range map[string]struct {
		answer answer
		want   string // a part of the error; "" for none
	}{
		"a primary":     {answer{Primary: "n1"}, ""},
		"no primary":    {answer{}, "no node is a primary"},
		"two primaries": {answer{Split: true}, "two nodes"},
	} {
		t.Run(name, func(t *testing.T) {
			err := tt.answer.check()
			if (err == nil) != (tt.want == "") || (err != nil && !strings.Contains(err.Error(), tt.want)) {
				t.Errorf("check() = %v, want %q", err, tt.want)
			}
		})
	}
}
