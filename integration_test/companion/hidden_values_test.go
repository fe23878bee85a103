package companion_test

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
)

// Without certificates, every user of the machine may make the calls of companions.
func TestCallsOfCompanionsRevealNoHiddenValue(t *testing.T) {
	tier.Nightly(t)
	const secret = "/bin/true key-4711"
	c := startCompanions(t, companions.Options{Nodes: 2, Witness: true, Flags: []string{"--allow_parameters=archive_cleanup_command"}})
	if c.Nodes[0].TLS() != nil {
		t.Skip("the calls need the certificate of a node")
	}
	pgtest.OK(t, setParameters(t, operator(t, c.Nodes...), "archive_cleanup_command="+secret))
	awaitParameter(t, "archive_cleanup_command", secret, c.Nodes[:2]...)

	stranger := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"format": %d}`, failover.NewestFormat())
	}))
	defer stranger.Close()
	overview, err := operator(t, c.Nodes...).Cluster(pgtest.Context(t))
	pgtest.OK(t, err)
	for _, n := range c.Nodes {
		for _, call := range []struct {
			path string
			body any
		}{
			{"config/written", struct{}{}},
			{"config/inspect", 0},
			{"restart/inspect", struct{}{}},
			{"password", struct{}{}},
			{"key", struct{}{}},
			{"plan", api.Order{Parameters: &api.ParametersPatch{Reset: []string{"archive_cleanup_command"}}}},
			{"join", overview.Members[0]},
		} {
			answer := callAsCompanion(t, n, call.path, call.body)
			if strings.Contains(answer, "key-4711") || strings.Contains(answer, fmt.Sprintf("%x", sha256.Sum256([]byte(secret)))) {
				t.Errorf("/peer/%s of %s answers with the hidden value or its digest", call.path, n.Name)
			}
		}
		// Companions of the same user still compare the values.
		harness.Await(t, n.Name+" to show the value in effect on all nodes", func() bool {
			shown, err := operator(t, n).Parameters(pgtest.Context(t))
			return err == nil && len(shown.Unknown) == 0 && len(shown.Parameters) == 1 && len(shown.Parameters[0].Nodes) == 0
		})
	}
	for _, n := range c.Nodes {
		m := failover.Member{Name: "stranger", Companion: stranger.Listener.Addr().String(), Witness: true, NonVoter: true}
		if answer := callAsCompanion(t, n, "join", m); !strings.Contains(answer, "only companions of the same user") {
			t.Errorf("a stranger's request for the log at %s = %.100s, want a refusal", n.Name, answer)
		}
	}
}

// callAsCompanion makes a call of companions without credentials, and returns the answer.
func callAsCompanion(t *testing.T, n *companions.Node, path string, in any) string {
	t.Helper()
	body, err := json.Marshal(in)
	pgtest.OK(t, err)
	req, err := http.NewRequestWithContext(pgtest.Context(t), http.MethodPost, "http://"+n.Companion+"/peer/"+path, strings.NewReader(string(body)))
	pgtest.OK(t, err)
	req.Close = true
	res, err := http.DefaultClient.Do(req)
	pgtest.OK(t, err)
	defer res.Body.Close()
	answer, err := io.ReadAll(res.Body)
	pgtest.OK(t, err)
	return string(answer)
}
