package api_test

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/apifake"
)

func TestDocsNameEveryRouteCodeAndMetric(t *testing.T) {
	var names, metrics []string
	for _, route := range api.Routes() {
		_, path, _ := strings.Cut(route, " ")
		names = append(names, strings.Replace(path, "{name}", "n3", 1))
	}
	for _, code := range api.Codes() {
		names = append(names, "`"+string(code)+"`")
	}
	m := api.NewMetrics()
	m.Rejoined("start", 0)
	h := api.New(api.Config{Cluster: apifake.New("n1"), Metrics: m})
	ask(h, "POST", "/v1/pause", "{}")
	for series := range scrape(t, h) {
		name, _, _ := strings.Cut(series, "{")
		for _, suffix := range []string{"_bucket", "_count", "_sum"} {
			name = strings.TrimSuffix(name, suffix)
		}
		if strings.HasPrefix(name, "helios_") {
			metrics = append(metrics, "`"+name)
		}
	}
	for page, wanted := range map[string][]string{"docs/reference/api.md": names, "docs/reference/metrics.md": metrics} {
		docs := string(must.ReadFile(t, "../../"+page))
		for _, name := range wanted {
			if !strings.Contains(docs, name) {
				t.Errorf("%s does not mention %s", page, name)
			}
		}
	}
}

// The checks that docs/cluster/monitoring.md shows for HAProxy succeed, with and without certificates.
func TestHAProxyExampleSucceeds(t *testing.T) {
	docs := must.ReadFile(t, "../../docs/cluster/monitoring.md")
	check := regexp.MustCompile(`(?m)^    option httpchk (\w+) (\S+)\n    http-check expect status 200$`).FindStringSubmatch(string(docs))
	if check == nil {
		t.Fatal("docs/cluster/monitoring.md has no example for HAProxy")
	}
	h := api.New(api.Config{Cluster: apifake.New("n2")})
	plain, secure := httptest.NewServer(h), httptest.NewTLSServer(h)
	defer plain.Close()
	defer secure.Close()
	url := secure.URL
	if !regexp.MustCompile(`(?m)^    check-ssl verify required ca-file `).Match(docs) {
		url = strings.Replace(url, "https:", "http:", 1) // without check-ssl, HAProxy sends plain text
	}
	for _, url := range []string{plain.URL, url} {
		req, err := http.NewRequestWithContext(t.Context(), check[1], url+check[2], nil)
		must.OK(t, err)
		res, err := secure.Client().Do(req)
		must.OK(t, err)
		res.Body.Close()
		if res.StatusCode != http.StatusOK {
			t.Errorf("%s %s = %s, want 200", check[1], req.URL, res.Status)
		}
	}
}

// docs/cluster/security.md says who may use each route, and names every file with a credential.
func TestSecurityPageNamesEveryRouteAndCredential(t *testing.T) {
	docs := must.ReadFile(t, "../../docs/cluster/security.md")
	names := []string{"token_file", "read_token_file", "ca.key", "node.key", "client.key", "pgpass", "/peer/…"}
	for _, route := range api.Routes() {
		_, path, _ := strings.Cut(route, " ")
		if strings.HasPrefix(path, "/v1/") {
			path = "/v1/…"
		}
		if !slices.Contains(api.Routes(), "OPTIONS "+path) { // the page calls the others health routes
			names = append(names, path)
		}
	}
	for _, name := range names {
		if !strings.Contains(string(docs), "`"+name+"`") {
			t.Errorf("docs/cluster/security.md does not mention %s", name)
		}
	}
}
