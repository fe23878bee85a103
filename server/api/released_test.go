package api_test

import (
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/testkit/released"
	"github.com/heliosdb/helios/internal/tracker"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/apifake"
	"github.com/heliosdb/helios/server/internal/openapi"
)

// bodyText returns the media types of a body with the names of their schemas.
func bodyText(content map[string]openapi.Media) string {
	var all []string
	for media, body := range content {
		all = append(all, strings.TrimSpace(media+" "+strings.TrimPrefix(body.Schema.Ref, "#/components/schemas/")))
	}
	slices.Sort(all)
	return strings.Join(all, ", ")
}

// Parameters and bodies are read from openapi.json, which other tests compare with real
// answers.
func TestReleasedRoutesStay(t *testing.T) {
	now := released.Entries{}
	for _, route := range api.Routes() {
		now[route] = "route"
	}
	for path, operations := range openAPI(t).Paths {
		for method, o := range operations {
			route := strings.ToUpper(method) + " " + path
			if now[route] == "" {
				continue
			}
			for _, p := range o.Parameters {
				now[route+" "+p.Name] = p.In + " parameter, " + strings.Join(p.Schema.Type, " or ")
			}
			if o.RequestBody != nil {
				now[route+" request"] = bodyText(o.RequestBody.Content)
			}
			for status, answer := range o.Responses {
				if status != "default" {
					now[route+" "+status] = bodyText(answer.Content)
				}
			}
		}
	}
	for _, code := range api.Codes() {
		now["error "+string(code)] = fmt.Sprint((&api.Error{Code: code}).Status())
	}
	released.Check(t, "../../api/http.txt", now)
}

func TestReleasedMetricsStay(t *testing.T) {
	c, m := apifake.New("n1"), api.NewMetrics()
	h := api.New(api.Config{Cluster: c, Metrics: m, Tables: tracker.NewService(nil, nil)})
	m.Rejoined("rewind", time.Second)
	m.DiskMeasured("data", 1, 2)
	m.CertificateEnds(time.Now())
	m.AuthorityEnds(time.Now())
	ask(h, "POST", "/v1/pause", "{}")
	c.SetState(func(s *failover.State) {
		s.Epoch++
		s.History = append(s.History, failover.Transition{Epoch: s.Epoch, From: "n2", To: "n1", At: time.Now().Add(time.Minute)})
	})
	text, err := io.ReadAll(ask(h, "GET", "/metrics", "").Body)
	if err != nil {
		t.Fatal(err)
	}
	now := released.Entries{}
	for _, m := range regexp.MustCompile(`(?m)^# TYPE (helios_\w+) (\w+)\n\w+(\{.*\})? `).FindAllStringSubmatch(string(text), -1) {
		labels := map[string]bool{}
		for _, l := range regexp.MustCompile(`(\w+)="`).FindAllStringSubmatch(m[3], -1) {
			labels[l[1]] = l[1] != "le" // every histogram has the label "le", so it is left out
		}
		maps.DeleteFunc(labels, func(_ string, own bool) bool { return !own })
		now[m[1]] = m[2] + " by " + strings.Join(slices.Sorted(maps.Keys(labels)), ", ")
	}
	released.Check(t, "../../api/metrics.txt", now)
}
