package server

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/internal/companion/certs"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/doctor"
)

// A lineCounter counts the log lines that contain a text.
type lineCounter struct {
	text string
	n    atomic.Int64
}

func (c *lineCounter) Write(line []byte) (int, error) {
	if strings.Contains(string(line), c.text) {
		c.n.Add(1)
	}
	return len(line), nil
}

func TestCertificatesThatExpireSoonAreReportedUntilTheirRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := certs.Request{Dir: t.TempDir(), Name: "n3", Hosts: []string{"n3"}, Days: 3, Now: time.Now().Add(-time.Hour)}
		must.OK(t, certs.Init(r))
		dir, err := certs.Node(r)
		must.OK(t, err)
		identity, err := certs.Load(dir, nil)
		must.OK(t, err)
		logged := &lineCounter{text: `level=WARN msg="a certificate must be renewed"`}
		c := newTestCluster(t, "n1", "n2")
		c.start("n3", newFakeNode("n3"), func(cfg *Config) {
			cfg.identity, cfg.Metrics, cfg.Log = identity, api.NewMetrics(), slog.New(slog.NewTextHandler(logged, nil))
		})
		c.await("n1 is primary of three", c.ready("n3", "n1"))
		time.Sleep(3 * machineInterval)

		// This is what helios status and the web UI show at another companion.
		findings := func() (all []string) {
			for _, f := range doctor.Review(c.members["n1"].api.Overview(), nil, time.Now()) {
				all = append(all, string(f.Level)+" "+f.Code+" "+f.Headline())
			}
			return all
		}
		want := "risk certificate n3: the certificate of the authority expires in 2 days, at 2000-01-03T23:00:00Z\n" +
			"risk certificate n3: the certificate of the node expires in 2 days, at 2000-01-03T23:00:00Z"
		if got := strings.Join(findings(), "\n"); got != want {
			t.Errorf("findings:\n%s\nwant:\n%s", got, want)
		}
		if n := logged.n.Load(); n != 2 {
			t.Errorf("the log has %d warnings, want one for each of the two certificates", n)
		}
		metrics := httptest.NewRecorder()
		c.members["n3"].api.ServeHTTP(metrics, httptest.NewRequest(http.MethodGet, "http://localhost/metrics", nil))
		for _, want := range []string{
			`helios_certificate_expiry_timestamp_seconds{node="n3"} 9.469404e+08`,
			`helios_certificate_authority_expiry_timestamp_seconds{node="n3"} 9.469404e+08`,
			`helios_finding{code="certificate",level="risk",member="n3",node="n3"} 2`,
			`helios_outage{node="n3"} 0`,
		} {
			if !strings.Contains(metrics.Body.String(), want) {
				t.Errorf("the metrics lack %s", want)
			}
		}

		r.Days, r.Force = 0, true
		must.OK(t, certs.Init(r))
		_, err = certs.Node(r)
		must.OK(t, err)
		c.await("the findings end", func() bool { return len(findings()) == 0 })
	})
}
