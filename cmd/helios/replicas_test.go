package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/companion/certs"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestReplicasAddPrintsWhatTheClusterNeeds(t *testing.T) {
	tier.Quick(t)
	r := certs.Request{Dir: filepath.Join(t.TempDir(), "ca"), Name: "n1", Hosts: []string{"127.0.0.1"}, Now: time.Now()}
	must.OK(t, certs.Init(r))
	dir, err := certs.Node(r)
	must.OK(t, err)
	identity, err := certs.Load(dir, nil)
	must.OK(t, err)
	companion := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		io.WriteString(w, map[string]string{
			"/v1/cluster":    `{"epoch": 1, "members": [{"name": "n1", "companion": "db1:7101"}]}`,
			"/v1/parameters": `{"parameters": [{"name": "archive_command"}, {"name": "archive_mode"}, {"name": "work_mem"}]}`,
			"/v1/hba":        `{"rules": ["host all guest all reject"]}`,
		}[r.URL.Path])
	}))
	companion.TLS = identity.Server(false)
	companion.StartTLS()
	defer companion.Close()
	t.Setenv("HELIOS_TLS", dir)
	t.Setenv("HELIOS_TOKEN_FILE", must.TempFile(t, "token", "s3cret"))
	code, out, stderr := runHelios(t.Context(), "", "replicas", "add", "n4", "--companion", companion.Listener.Addr().String())
	const want = " --tls /etc/helios/tls --token_file /etc/helios/token --allow_parameters archive_command,archive_mode --allow_hba "
	if code != cli.ExitOK || !strings.Contains(out, want) {
		t.Errorf("helios replicas add: exit code %d, %q, %q; want %q", code, out, stderr, want)
	}
}
