package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestParametersSetRepeatsAnOrderThatTheLeaderHasLost(t *testing.T) {
	tier.Quick(t)
	var orders atomic.Int32
	companion := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		body, _ := io.ReadAll(r.Body)
		switch {
		case r.Method == http.MethodGet:
			io.WriteString(w, `{"parameters": [{"name": "max_connections", "value": "200", "nodes": [
				{"node": "n1", "value": "100", "reason": "waits"}, {"node": "n2", "value": "100", "reason": "waits"}]}], "pending_restart": ["n1", "n2"]}`)
		case strings.TrimSpace(string(body)) != `{"set":{"app.key":"a=b c","max_connections":"200"}}`:
			t.Errorf("the order is %s", body)
		case orders.Add(1) == 1:
			w.WriteHeader(http.StatusGatewayTimeout)
			io.WriteString(w, `{"code": "timeout", "message": "the leader lost its leadership"}`)
		default:
			io.WriteString(w, `{"order": "parameters"}`)
		}
	}))
	defer companion.Close()
	t.Setenv("HELIOS_TLS", "")
	t.Setenv("HELIOS_TOKEN_FILE", "")
	var out, said strings.Builder
	code := cli.Run(t.Context(), commands(), []string{"parameters", "set", "--companion", companion.Listener.Addr().String(), "-"},
		cli.Streams{In: strings.NewReader("# mine\nmax_connections=200\n\napp.key=a=b c\n"), Out: &out, Err: &said})
	if code != cli.ExitOK || orders.Load() != 2 {
		t.Errorf("exit code %d after %d orders, want 0 after 2:\n%s", code, orders.Load(), &said)
	}
	for _, want := range []string{"n1, n2: is '100', waits", "run helios restart --pending"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the output lacks %q:\n%s", want, &out)
		}
	}
}
