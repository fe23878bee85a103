package companion_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	exporter "go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliosotel"
	"github.com/heliosdb/helios/heliosprom"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fetched"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A Prometheus watches a cluster under load during a failover. Every query of the dashboard must
// return values, and every alert must be silent when the cluster is healthy again.
func TestTheDashboardAndTheAlertsFitTheMetrics(t *testing.T) {
	tier.Nightly(t)
	if secure, err := pgtest.TLSWanted(); secure || err != nil {
		t.Skip("the metrics are the same with TLS")
	}
	programs := fetched.Programs(t, "get-prometheus")
	// In async the failover may lose a commit, for which HeliosDataAtRisk must fire.
	c := startCompanions(t, companions.Options{Nodes: 3, Flags: []string{semisyncFlag}})
	awaitBothReplicasCount(t, c)
	p := startPrometheus(t, programs, c, startApplication(t, c))
	p.awaitValue("min(helios_driver_member_up) == 1 and count(helios_member_up) == 9") // scraped before the failover, so that increase() sees it
	old := primaryOf(t, c)
	pgtest.OK(t, old.KillPostgres())
	awaitBulletin(t, c, "another node is the primary", companions.NewPrimary(old.Name))
	awaitBulletin(t, c, "the old primary is a replica", companions.Healthy(3))

	queries, panels := dashboardQueries(t)
	for _, query := range queries {
		// The cluster has no TLS. No commit waits for a read lease, so that histogram has no quantile.
		if !strings.Contains(query, "helios_certificate_") && !strings.Contains(query, "helios_read_lease_wait_seconds_bucket") {
			p.awaitValue(query)
		}
	}
	for title, want := range map[string]string{
		"Primary": "[1]", "Leader": "[1]", "Spare votes": "[1]", "Members that are not up": "[0]", "Changes of the primary": "[1]",
		"Roles": "[2 2 3]", "Nodes in use": "[1 1 1]",
	} {
		harness.Await(t, title+" to show "+want, func() bool { return fmt.Sprint(slices.Sorted(slices.Values(p.query(panels[title])))) == want })
	}
	if named := p.query(`count(count by (name) (` + panels["Nodes in use"] + `) and on (name) label_replace(helios_epoch, "name", "$1", "node", "(.*)"))`); !slices.Equal(named, []string{"3"}) {
		t.Errorf("%v nodes have the same name in the panels of the driver and of the companions, want 3", named)
	}
	p.awaitValue("count(helios:companion:cluster) == 3")
	p.awaitValue("count(helios_read_lease_wait_seconds_bucket)")
	runbook := must.ReadFile(t, "../../docs/runbook.md")
	for _, alert := range p.alerts() {
		for _, name := range regexp.MustCompile(`\b(helios_\w+|up)\b`).FindAllString(alert.Query, -1) {
			// There is no delayed member, no separate tracker, and no finding.
			if !slices.Contains([]string{"helios_member_apply_delay_seconds", "helios_tracker_source_up", "helios_finding"}, name) {
				p.awaitValue("count(" + name + ")")
			}
		}
		if !strings.HasPrefix(alert.Name, "HeliosDisk") { // other programs may fill this machine's disk
			harness.Await(t, alert.Name+" to be silent", func() bool { return len(p.query(alert.Query)) == 0 })
		}
		_, anchor, _ := strings.Cut(alert.Annotations["runbook_url"], "/docs/runbook.md#")
		if anchor == "" || !strings.Contains(string(runbook), `<a id="`+anchor+`"></a>`+"`"+alert.Name+"`") {
			t.Errorf("%s links to %q, and the runbook has no such row", alert.Name, alert.Annotations["runbook_url"])
		}
	}
}

// startApplication starts a program that uses the cluster and exports its metrics. It returns their
// address, host:port.
func startApplication(t *testing.T, c *companions.Cluster) string {
	t.Helper()
	registry := prometheus.NewRegistry()
	reader, err := exporter.New(exporter.WithRegisterer(registry))
	pgtest.OK(t, err)
	db, err := helios.Open(c.DSN(), heliosotel.Instrument(heliosotel.WithMeterProvider(metric.NewMeterProvider(metric.WithReader(reader)))))
	pgtest.OK(t, err)
	registry.MustRegister(heliosprom.NewCollector(db))
	server := httptest.NewServer(promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	harness.Exec(t, pgtest.Context(t), db, "CREATE TABLE visits (at timestamptz DEFAULT now())")
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { visit(ctx, db) })
	t.Cleanup(func() {
		stop()
		running.Wait()
		server.Close()
		pgtest.OK(t, db.Close())
	})
	return server.Listener.Addr().String()
}

// visit writes and reads until ctx ends. The last statement always fails, for the panel with errors.
func visit(ctx context.Context, db *sql.DB) {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for ctx.Err() == nil {
		for _, query := range []string{"INSERT INTO visits DEFAULT VALUES", "SELECT count(*) FROM visits", "SELECT 1/0"} {
			db.ExecContext(ctx, query)
		}
		<-tick.C
	}
}

// A prometheusServer is a running Prometheus.
type prometheusServer struct {
	t   *testing.T
	api string
}

// startPrometheus starts a Prometheus that scrapes the companions and the application.
func startPrometheus(t *testing.T, programs string, c *companions.Cluster, application string) *prometheusServer {
	t.Helper()
	rules, err := filepath.Abs("../../deploy/alerts.yml")
	pgtest.OK(t, err)
	dir := t.TempDir()
	config := fmt.Sprintf(`{"global": {"scrape_interval": "500ms", "scrape_timeout": "500ms", "evaluation_interval": "1s"}, "rule_files": [%q], "scrape_configs": [
		{"job_name": "helios", "static_configs": [{"targets": ["%s"]}]},
		{"job_name": "shop", "static_configs": [{"targets": [%q]}]}]}`, rules, strings.Join(companionAddrs(c.Nodes), `", "`), application) // JSON is YAML
	pgtest.OK(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(config), 0o644))
	address := fronts.Addr(t)
	cmd := exec.Command(filepath.Join(programs, "prometheus"), "--config.file="+filepath.Join(dir, "prometheus.yml"),
		"--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+address, "--log.level=warn")
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	pgtest.OK(t, cmd.Start())
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	p := &prometheusServer{t, "http://" + address}
	harness.Await(t, "Prometheus to start", func() bool {
		answer, err := http.Get(p.api + "/-/ready")
		if err != nil {
			return false
		}
		defer answer.Body.Close()
		return answer.StatusCode == http.StatusOK
	})
	return p
}

// get requests data from Prometheus' HTTP API.
func (p *prometheusServer) get(path string, data any) {
	p.t.Helper()
	answer, err := http.Get(p.api + "/api/v1/" + path)
	pgtest.OK(p.t, err)
	defer answer.Body.Close()
	result := struct {
		Status, Error string
		Data          any
	}{Data: data}
	if err := json.NewDecoder(answer.Body).Decode(&result); err != nil || result.Status != "success" {
		p.t.Fatalf("%s: %s %v", path, result.Error, err)
	}
}

// query returns the current values of a PromQL query.
func (p *prometheusServer) query(query string) (values []string) {
	p.t.Helper()
	var vector struct {
		Result []struct{ Value [2]any }
	}
	p.get("query?query="+url.QueryEscape(query), &vector)
	for _, sample := range vector.Result {
		values = append(values, fmt.Sprint(sample.Value[1]))
	}
	return values
}

// awaitValue returns when the query returns a number.
func (p *prometheusServer) awaitValue(query string) {
	p.t.Helper()
	harness.Await(p.t, "a value of "+query, func() bool {
		return slices.ContainsFunc(p.query(query), func(value string) bool { return value != "NaN" })
	})
}

// An alertRule is an alert as Prometheus has read it.
type alertRule struct {
	Name, Query string
	Annotations map[string]string
}

func (p *prometheusServer) alerts() (all []alertRule) {
	p.t.Helper()
	var rules struct {
		Groups []struct{ Rules []alertRule }
	}
	p.get("rules?type=alert", &rules)
	for _, group := range rules.Groups {
		all = append(all, group.Rules...)
	}
	if len(all) == 0 {
		p.t.Fatal("Prometheus has read no alerts")
	}
	return all
}

// dashboardQueries returns the queries of all panels and variables of the dashboard, and the first query of each
// panel by its title.
func dashboardQueries(t *testing.T) (queries []string, panels map[string]string) {
	t.Helper()
	text := must.ReadFile(t, "../../deploy/dashboard.json")
	var dashboard struct {
		Panels []struct {
			Title, Type string
			Targets     []struct {
				Expr    string
				Instant bool
			}
		}
		Templating struct{ List []struct{ Definition string } }
	}
	pgtest.OK(t, json.Unmarshal(text, &dashboard))
	chosen := strings.NewReplacer("$__rate_interval", "10m", "$cluster", ".*", "$instance", ".*", "$database", ".*")
	panels = map[string]string{}
	for _, panel := range dashboard.Panels {
		for _, target := range slices.Backward(panel.Targets) {
			queries, panels[panel.Title] = append(queries, target.Expr), chosen.Replace(target.Expr)
			if (panel.Type == "stat" || panel.Type == "table") && !target.Instant {
				t.Errorf("the query of %q is not instant, so it would show old values as current", panel.Title)
			}
		}
	}
	labelValues := regexp.MustCompile(`^label_values\((.+), (\w+)\)$`)
	for _, variable := range dashboard.Templating.List {
		if m := labelValues.FindStringSubmatch(variable.Definition); m != nil {
			queries = append(queries, fmt.Sprintf(`count by (%s) (%s) unless count(%s{%[1]s=""})`, m[2], m[1], strings.Split(m[1], "{")[0]))
		}
	}
	if len(queries) < 20 {
		t.Fatalf("the dashboard has %d queries, want at least 20", len(queries))
	}
	for i := range queries {
		queries[i] = chosen.Replace(queries[i])
	}
	return queries, panels
}
