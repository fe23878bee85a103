package monitoring

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/fetched"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

const root = "../../../"

func read(t *testing.T, name string) string {
	t.Helper()
	return string(must.ReadFile(t, root+name))
}

// matches returns the first group of each match.
func matches(pattern, text string) (all []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		all = append(all, m[1])
	}
	return all
}

// findingCodes returns the codes of all findings: those in the manual, and those that the diagnosis names.
func findingCodes(t *testing.T) []string {
	t.Helper()
	_, table, _ := strings.Cut(read(t, "docs/reference/messages.md"), "## Findings of helios doctor")
	codes := matches("`([a-z0-9_]+)`", strings.Join(matches(`(?m)^\|.*\|(.*)\|$`, table), " "))
	files, err := filepath.Glob(root + "server/doctor/*.go")
	must.OK(t, err)
	for _, file := range files {
		if !strings.HasSuffix(file, "_test.go") {
			codes = append(codes, matches(`Code: +"(\w+)",`, string(must.ReadFile(t, file)))...)
		}
	}
	codes = append(codes, matches(`(?m)^\t"(\w+)": `, read(t, "server/doctor/findings_reported.go"))...)
	slices.Sort(codes)
	if codes = slices.Compact(codes); len(codes) < 80 {
		t.Fatalf("found %d codes of findings, want at least 80: %v", len(codes), codes)
	}
	return codes
}

func promtool(t *testing.T, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), filepath.Join(fetched.Programs(t, "get-prometheus"), "promtool"), args...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// An example has series for ten minutes, and the result of a query at their end.
type example struct {
	name   string
	series map[string]string // values in promtool's notation
	query  string
	want   map[string]float64 // by labels
}

// evaluate runs the examples with promtool, with the alert rules loaded.
func evaluate(t *testing.T, examples []example) {
	t.Helper()
	type object = map[string]any
	var tests []object
	for _, e := range examples {
		var series, samples []object
		for name, values := range e.series {
			series = append(series, object{"series": name, "values": values})
		}
		for labels, value := range e.want {
			samples = append(samples, object{"labels": labels, "value": value})
		}
		query := e.query + " # " + e.name // promtool prints the query of a failed test, but not its name
		tests = append(tests, object{
			"interval": "1m", "input_series": series, "promql_expr_test": []object{{"expr": query, "eval_time": "10m", "exp_samples": samples}},
		})
	}
	rules, err := filepath.Abs(root + "deploy/alerts.yml")
	must.OK(t, err)
	text, err := json.Marshal(object{"rule_files": []string{rules}, "evaluation_interval": "1m", "tests": tests}) // JSON is YAML
	must.OK(t, err)
	promtool(t, "test", "rules", must.TempFile(t, "tests.yml", text))
}

func TestAlertsPassTheirTests(t *testing.T) {
	tier.Nightly(t)
	promtool(t, "check", "rules", root+"deploy/alerts.yml")
	promtool(t, "test", "rules", root+"deploy/alerts_test.yml")
}

// Any finding can be the cause of an outage or a risk, so each code is tried with each level, in a cluster of its own.
func TestEachOutagePagesAndEachRiskAlertsOnce(t *testing.T) {
	tier.Nightly(t)
	// The alerts for these findings read another metric, which the node has at the same time.
	beside := map[string]string{
		"archive": "helios_archive_failing", "archive_gap": "helios_archive_gaps", "certificate": "helios_certificate_expiry_timestamp_seconds",
	}
	pages := []string{"ahead", "archive_gap", "astray", "certificate", "disk_missing", "gate_taken", "lost_commits", "slot_ahead", "slot_dropped"}
	series := map[string]string{}
	for _, code := range append(findingCodes(t), "of_a_later_release") {
		for _, level := range []string{"outage", "risk", "note"} {
			cluster := level + " " + code
			put := func(metric, labels string, value int) {
				for _, node := range []string{"n1", "n2"} {
					series[fmt.Sprintf(`%s{instance="%s %s", node="%[3]s"%s}`, metric, cluster, node, labels)] = fmt.Sprint(value, "x10")
				}
			}
			put("helios_cluster_info", fmt.Sprintf(`, cluster=%q`, cluster), 1)
			put("helios_finding", fmt.Sprintf(`, level=%q, code=%q, member="n1"`, level, code), 1)
			put("helios_outage", "", map[string]int{"outage": 1}[level])
			series[fmt.Sprintf(`helios_is_primary{instance="%s n1", node="n1"}`, cluster)] = "1x10"
			switch {
			case level == "outage", level == "risk" && slices.Contains(pages, code):
				series[fmt.Sprintf(`wanted{cluster=%q, severity="critical"}`, cluster)] = "1x10"
			case level == "risk":
				series[fmt.Sprintf(`wanted{cluster=%q, severity="warning"}`, cluster)] = "1x10"
			}
			if level == "risk" && beside[code] != "" {
				put(beside[code], "", 1)
			}
		}
	}
	const fired = `count by (cluster, severity) (ALERTS{alertstate="firing"})`
	evaluate(t, []example{
		{"findings without their alert", series, "wanted unless " + fired, nil},
		{"needless alerts", series, fired + " unless wanted == " + fired, nil},
	})
}

func TestAlertsNameRealFindingsAndAreExplained(t *testing.T) {
	tier.Quick(t)
	rules, codes := read(t, "deploy/alerts.yml"), findingCodes(t)
	named := matches(`code[=!]~?"([^"]+)"`, rules)
	if len(named) == 0 {
		t.Fatal("no alert names a finding")
	}
	for code := range strings.SplitSeq(strings.Join(named, "|"), "|") {
		if !slices.Contains(codes, code) {
			t.Errorf("deploy/alerts.yml names the finding %q, which does not exist", code)
		}
	}
	for _, alert := range matches(`- alert: (\w+)`, rules) {
		for file, want := range map[string]string{
			"deploy/alerts.yml":      "/docs/runbook.md#" + strings.ToLower(alert) + "\n",
			"deploy/alerts_test.yml": "- alertname: " + alert + "\n",
			"docs/runbook.md":        `<a id="` + strings.ToLower(alert) + `"></a>`,
		} {
			if !strings.Contains(read(t, file), want) {
				t.Errorf("%s lacks %q", file, want)
			}
		}
		if isOfCluster := !strings.Contains(alert, "Driver") && !strings.Contains(alert, "Tracker"); isOfCluster && !strings.Contains(read(t, "docs/cluster/monitoring.md"), "`"+alert+"`") {
			t.Errorf("docs/cluster/monitoring.md lacks %s", alert)
		}
	}
}

// panelQuery returns the first query of a panel, with all values of the variables chosen.
func panelQuery(t *testing.T, title string) string {
	t.Helper()
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	must.OK(t, json.Unmarshal([]byte(read(t, "deploy/dashboard.json")), &dashboard))
	for _, panel := range dashboard.Panels {
		if panel.Title == title {
			return strings.NewReplacer("$__rate_interval", "5m", "$instance", "db.*", "$database", ".*").Replace(panel.Targets[0].Expr)
		}
	}
	t.Errorf("the dashboard has no panel %q", title)
	return "vector(-1)"
}

func TestPanelsShowTheRightValues(t *testing.T) {
	tier.Nightly(t)
	type series = map[string]string
	const (
		yes, no                 = "1x10", "0x10"
		failing, gaps, complete = `helios_archive_failing{instance="db1"}`, `helios_archive_gaps{instance="db1"}`, `helios_archive_complete_lsn{instance="db1"}`
		reads, onPrimary        = `helios_driver_reads_total{member="db2"}`, `helios_driver_primary_reads_total{reason="behind"}`
	)
	is := func(value float64) map[string]float64 { return map[string]float64{"{}": value} }
	archive, share := panelQuery(t, "Archive"), panelQuery(t, "Share of reads on replicas")
	evaluate(t, []example{
		{"archiving works", series{failing: no, gaps: no, complete: yes}, archive, is(0)},
		{"archiving fails", series{failing: yes, gaps: no, complete: yes}, archive, is(1)},
		{"the archive has gaps", series{failing: no, gaps: "3x10", complete: yes}, archive, is(1)},
		{"archive_mode is off", series{failing: no, gaps: no}, archive, is(2)},
		{"archive_mode is off in one of two clusters", series{failing: no, gaps: no, complete: yes, `helios_archive_gaps{instance="db4"}`: no}, archive, is(2)},
		{"no primary tells the state of the archive", series{failing: no}, archive, nil},
		{"a quarter of the reads use the primary", series{reads: "0+240x10", onPrimary: "0+60x10"}, share, is(0.75)},
		{"no read has used the primary", series{reads: "0+240x10"}, share, is(1)},
		{"there are no reads", series{reads: no}, share, nil},
		{
			"the authority ends first",
			series{`helios_certificate_expiry_timestamp_seconds{instance="db1"}`: "9000x10", `helios_certificate_authority_expiry_timestamp_seconds{instance="db1"}`: "1000x10"},
			panelQuery(t, "Certificates end in"), is(400),
		},
		{
			"a companion's tracker helps, and a separate one has no source",
			series{`helios_tracker_ready{instance="db1"}`: yes, `helios_tracker_ready{instance="t1", job="helios-tracker"}`: yes, `helios_tracker_source_up{instance="t1", job="helios-tracker"}`: no},
			panelQuery(t, "Trackers"),
			map[string]float64{`{instance="db1"}`: 1, `{instance="t1"}`: 2},
		},
		{
			"two applications have a wrong token",
			series{`helios_driver_tracker_state{instance="a", state="token"}`: yes, `helios_driver_tracker_state{instance="b", state="token"}`: yes},
			panelQuery(t, "Help of trackers"),
			map[string]float64{`{state="token"}`: 2},
		},
	})
}
