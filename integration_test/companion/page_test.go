package companion_test

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/browser"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

func startBrowser(t *testing.T) *browser.Browser {
	t.Helper()
	harness.GetPrograms(t, "get-browser")
	return browser.Start(t)
}

// urlOf returns the URL of a path at a node's companion.
func urlOf(n *companions.Node, path string) string {
	if n.TLS() != nil {
		return "https://" + n.Companion + path
	}
	return "http://" + n.Companion + path
}

func pageOf(n *companions.Node) string { return urlOf(n, "/ui/") }

func wantQuietConsole(t *testing.T, b *browser.Browser) {
	t.Helper()
	if errs := b.Errors(); len(errs) > 0 {
		t.Errorf("the console has errors: %q", errs)
	}
}

func orderButton(order string, n *companions.Node) string {
	return `button[data-order="` + order + `"][data-node="` + n.Name + `"]`
}

func TestThePageFollowsACrash(t *testing.T) {
	const zone = "<img src=x onerror=alert(1)>"
	b := startBrowser(t)
	c := startCompanions(t, companions.Options{Nodes: 3, Flags: []string{"--zone=" + zone}})
	old := primaryOf(t, c)
	watched, third := othersThan(c, old)[0], othersThan(c, old)[1]
	b.Open(pageOf(watched))
	b.Await("#verdict", old.Name+" takes writes")
	b.Await("#verdict", "Survives 1 more failure")
	b.Await("#picture h3", zone)
	b.Await("#nodes", zone)
	if images := b.Eval(`document.querySelectorAll("main img").length`); images != "0" {
		t.Errorf("the name of the zone has made %s elements", images)
	}
	b.Await("#chart-lag tbody", watched.Name)
	b.Await("#chart-tps tbody", old.Name)
	b.Eval("window.loadedOnce = true")

	pgtest.OK(t, old.Kill())
	next := awaitBulletin(t, c, "another node is the primary", companions.NewPrimary(old.Name)).Primary
	b.Await("#verdict", next+" takes writes")
	b.Await("#verdict", "Survives no further failure")
	b.Await("#warnings", "on "+old.Name+": run systemctl status helios")
	b.Await(`#picture .card[data-node="`+old.Name+`"]`, "no answer")
	b.Await("#picture .card.primary", next)
	b.Await("#history", "Failover "+old.Name+" → "+next)

	pgtest.OK(t, third.Kill())
	b.Await("#verdict", "reaches no leader")
	b.Await("#warnings", "start the companions of "+strings.Join(slices.Sorted(slices.Values([]string{old.Name, third.Name})), ", "))
	wantQuietConsole(t, b)

	// A frozen companion closes no connection, so only its silence shows that it is gone.
	pgtest.OK(t, watched.FreezeCompanion())
	b.Await("#outage", "The companion of "+watched.Name+" does not answer")
	if verdict, inert := b.Text("#verdict"), b.Eval(`document.getElementById("cluster").inert`); verdict != "" || inert != "true" {
		t.Errorf("without its companion, the page has the verdict %q, and inert is %s", verdict, inert)
	}
	pgtest.OK(t, watched.ThawCompanion())
	pgtest.OK(t, old.Start())
	pgtest.OK(t, third.Start())
	b.Await("#verdict", "Survives 1 more failure")
	if b.Eval("window.loadedOnce") != "true" || b.Text("#outage") != "" {
		t.Errorf("the page was loaded again, or still says %q", b.Text("#outage"))
	}
}

func TestThePageGivesOrdersOnlyWithTheToken(t *testing.T) {
	b := startBrowser(t)
	const token, readToken = "order-0123456789abcdef", "read-0123456789abcdef"
	c := startCompanions(t, overTLS(t, companions.Options{Nodes: 3, Flags: []string{"--token_file=" + tokenFile(t, token), "--read_token_file=" + tokenFile(t, readToken)}}))
	old := primaryOf(t, c)
	next, third := othersThan(c, old)[0], othersThan(c, old)[1]

	b.Open(pageOf(third))
	b.Await("#login", "needs a token")
	b.Press("wrong" + browser.Enter)
	b.Await("#login", "is not valid")
	b.Press(readToken + browser.Enter)
	b.Await("#verdict", old.Name+" takes writes")

	b.Click(orderButton("switchover", next))
	b.Await("#order", "No commit is lost")
	b.Click("#order-confirm")
	b.Await("#order", "Refused: orders need a token")
	if now := primaryOf(t, c); now != old {
		t.Fatalf("%s is the primary after a refused order", now.Name)
	}
	b.Press(token + browser.Enter) // the field has the focus
	b.Await("#order", next.Name+" is the primary.")
	if now := primaryOf(t, c); now != next {
		t.Fatalf("%s is the primary after a switchover to %s", now.Name, next.Name)
	}
	b.Press(browser.Enter) // closes the dialog
	b.Await("#history", "Switchover "+old.Name+" → "+next.Name)
	awaitBulletin(t, c, "the old primary is a replica", companions.Healthy(3))

	for _, step := range []struct{ order, done string }{
		{"maintenance", "is in maintenance"},
		{"maintenance", "is out of maintenance"},
		{"restart", "Restart of " + old.Name + ": done"},
		{"reinit", "has new data"},
	} {
		b.Click(orderButton(step.order, old))
		b.Click("#order-confirm")
		b.Await("#order .progress.good", step.done)
		b.Click("#order-close")
		if step.done == "is in maintenance" {
			b.Await(orderButton("maintenance", old), "End maintenance")
		}
	}
	if urls := b.Eval(`location.href + performance.getEntries().map(e => e.name)`); strings.Contains(urls, "0123456789abcdef") {
		t.Errorf("a token is in a URL: %s", urls)
	}
	wantQuietConsole(t, b)

	metrics := b.Eval(`fetch("../metrics", {headers: {Authorization: "Bearer " + arguments[0]}}).then(r => r.text())`, readToken)
	if !strings.Contains(metrics, "\nhelios_certificate_expiry_timestamp_seconds{") {
		t.Error("the metrics of a node with TLS lack the end of its certificate")
	}

	// The companion also refuses requests that bypass the dialogs.
	for _, request := range []string{`"state.json"`, `"charts.json"`, `"../v1/pause", {method: "POST"}`} {
		if status := b.Eval(`fetch(` + request + `).then(r => r.status)`); status != "401" {
			t.Errorf("fetch(%s) without a token has the status %s, want 401", request, status)
		}
	}
}

// Without a token, the programs of this machine may give orders. Other pages in its browser may not.
func TestOtherPagesGiveNoOrdersAndDoNotFrameThePage(t *testing.T) {
	if secure, err := pgtest.TLSWanted(); secure || err != nil {
		t.Skip("with TLS, orders need credentials")
	}
	b := startBrowser(t)
	c := startCompanions(t, companions.Options{Nodes: 1})
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Write([]byte(`<!doctype html><link rel="icon" href="data:,"><iframe src="` + pageOf(c.Nodes[0]) + `"></iframe>`))
	}))
	defer other.Close()
	b.Open(other.URL)
	if errs := strings.Join(b.Errors(), "\n"); !strings.Contains(errs, "frame-ancestors") {
		t.Errorf("the browser has not refused the frame: %q", errs)
	}
	const pause = `Promise.allSettled(["no-cors", "cors"].map(mode =>
		fetch(arguments[0] + "../v1/pause", {method: "POST", mode, headers: {"Content-Type": "application/json"}, body: "{}"})))`
	const paused = `fetch("../v1/cluster").then(r => r.json()).then(c => c.paused)`
	b.Eval(pause, pageOf(c.Nodes[0]))
	b.Open(pageOf(c.Nodes[0]))
	if b.Eval(paused) != "false" {
		t.Error("another page has paused the cluster")
	}
	if b.Eval(pause, pageOf(c.Nodes[0])); b.Eval(paused) != "true" {
		t.Error("the same request of the companion's own page has no effect")
	}

	pgtest.OK(t, c.Nodes[0].StopCompanion())
	b.Await("#outage", "does not answer")
	c.Nodes[0].Flags = append(c.Nodes[0].Flags, "--ui=off")
	pgtest.OK(t, c.Nodes[0].Start())
	b.Await("#outage", "the page is switched off")
}
