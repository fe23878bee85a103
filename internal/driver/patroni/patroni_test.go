package patroni

import (
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/driver/front"
)

var clusters = map[string]struct {
	body string
	want string // the members, with ! for NoReads; or a part of the error
}{
	"usual": {`{"members":[{"name":"a","role":"leader","host":"10.0.0.1","port":5432,"timeline":5},
		{"host":"db2","port":5433,"lag":"unknown","tags":{"noloadbalance":true,"zone":3}}],"scope":"x"}`, "10.0.0.1:5432 db2:5433!"},
	"tags as text":   {`{"members":[{"host":"a","tags":{"noloadbalance":"On"}},{"host":"b","tags":{"noloadbalance":"false"}}]}`, "a:5432! b:5432!"},
	"false tags":     {`{"members":[{"host":"a","tags":{"noloadbalance":false}},{"host":"b","tags":{"noloadbalance":0}},{"host":"c","tags":{"noloadbalance":""}}]}`, "a:5432 b:5432 c:5432"},
	"IPv6":           {`{"members":[{"host":"::1","port":1}]}`, "[::1]:1"},
	"no address yet": {`{"members":[{"name":"a"},{"host":"b","tags":null}]}`, "b:5432"},
	"twice":          {`{"members":[{"host":"a"},{"host":"a","port":5432}]}`, "a:5432"},
	"no members":     {`{"members":[]}`, "patronictl list"},
	"HTML":           {`<html>`, "restapi.connect_address"},
	"bad port":       {`{"members":[{"host":"a","port":70000}]}`, "no list of members"},
	"too many":       {`{"members":[{}` + strings.Repeat(",{}", front.MaxMembers) + `]}`, "65 members are more than 64"},
}

func TestParseCluster(t *testing.T) {
	for name, tt := range clusters {
		members, err := parseCluster([]byte(tt.body))
		var got []string
		for _, m := range members {
			got = append(got, m.Addr+map[bool]string{true: "!"}[m.NoReads])
		}
		if (err == nil && strings.Join(got, " ") != tt.want) || (err != nil && !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("%s: parseCluster() = %v, %v, want %s", name, got, err, tt.want)
		}
	}
}

func FuzzParseCluster(f *testing.F) {
	for _, tt := range clusters {
		f.Add([]byte(tt.body))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		members, err := parseCluster(body)
		if (err == nil) == (len(members) == 0) || len(members) > front.MaxMembers {
			t.Fatalf("parseCluster() = %d members, %v", len(members), err)
		}
		for i, m := range members {
			if slices.ContainsFunc(members[:i], func(o front.Member) bool { return o.Addr == m.Addr }) {
				t.Errorf("%s is listed twice", m.Addr)
			}
		}
	})
}

func healthy(w http.ResponseWriter, r *http.Request) {
	io.WriteString(w, map[string]string{"/cluster": `{"members":[{"host":"a"}]}`, "/patroni": `{"database_system_identifier":"7268616322854375442"}`}[r.URL.Path])
}

func serve(t *testing.T, f http.HandlerFunc) string {
	server := httptest.NewServer(f)
	t.Cleanup(server.Close)
	return server.URL
}

func TestBadAnswersAreExplainedAndSkipped(t *testing.T) {
	good := serve(t, healthy)
	for want, bad := range map[string]http.HandlerFunc{
		"status 503":                    func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) },
		"status 302":                    func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, good+r.URL.Path, http.StatusFound) },
		"more than 262144 bytes":        func(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, 2*maxBody)) },
		"no database_system_identifier": func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"members":[{"host":"a"}]}`) },
	} {
		url := serve(t, bad)
		if _, err := New([]string{url}, time.Minute, nil, nil).List(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("List() = %v, want %q", err, want)
		}
		c := New([]string{url, good}, time.Minute, nil, nil)
		c.next = 0
		if listing, err := c.List(t.Context()); err != nil || listing.SystemID != 7268616322854375442 || c.urls[c.next] != good {
			t.Errorf("after %q: List() = %+v, %v, want the answer of the second address", want, listing, err)
		}
	}
}

func TestClientsBeginWithDifferentMembers(t *testing.T) {
	first := map[int]bool{}
	for range 200 {
		first[New([]string{"a", "b", "c"}, time.Minute, nil, nil).next] = true
	}
	if len(first) != 3 {
		t.Errorf("200 clients begin with the members %v, want all three", first)
	}
}

func TestASilentMemberIsLeftAfterTheTimeout(t *testing.T) {
	url := serve(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	if _, err := New([]string{url}, 10*time.Millisecond, nil, nil).List(t.Context()); err == nil || !strings.Contains(err.Error(), "probe_timeout (10ms)") {
		t.Errorf("List() = %v, want a timeout", err)
	}
}

func TestCertificatesAreVerified(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(healthy))
	defer server.Close()
	roots := x509.NewCertPool()
	if _, err := New([]string{server.URL}, time.Minute, roots, nil).List(t.Context()); err == nil {
		t.Error("List() accepts an unknown authority")
	}
	roots.AddCert(server.Certificate())
	if _, err := New([]string{server.URL}, time.Minute, roots, nil).List(t.Context()); err != nil {
		t.Errorf("List() = %v", err)
	}
}
