package companion_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/browser"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fetched"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func startBrowser(t *testing.T) *browser.Browser {
	t.Helper()
	fetched.Programs(t, "get-browser")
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

// orderButton selects a button in the table of nodes while its order is possible.
func orderButton(order string, n *companions.Node) string {
	return `#nodes button[data-order="` + order + `"][data-node="` + n.Name + `"]:not([aria-disabled])`
}

// pressOn gives an element the focus, and presses Enter.
func pressOn(b *browser.Browser, selector string) {
	b.Eval(`document.querySelector(arguments[0]).focus()`, selector)
	b.Press(browser.Enter)
}

// awaitOrder returns when the dialog of a confirmed order shows a text. The page gives no order while
// a node seems to be down, as it may on a busy machine. So awaitOrder confirms again, which does
// nothing once the order is given.
func awaitOrder(t *testing.T, b *browser.Browser, done string) {
	t.Helper()
	harness.Await(t, "the dialog to show "+done, func() bool {
		b.Eval(`document.querySelector("#order-form").requestSubmit()`)
		return strings.Contains(b.Text("#order"), done)
	})
}

func openNode(b *browser.Browser, n *companions.Node) {
	pressOn(b, `#nodes tr[data-node="`+n.Name+`"] a`)
	b.Await("#node-title:focus", n.Name)
}

// pointAtChart moves the mouse over the lag, to a part of its width.
func pointAtChart(b *browser.Browser, part float64) {
	b.Eval(`["mouseenter", "mousemove"].map(type => {
		const plot = document.querySelector("#chart-lag .u-over"), box = plot.getBoundingClientRect();
		plot.dispatchEvent(new MouseEvent(type, {clientX: box.left + box.width * arguments[0], clientY: box.top + 20, movementX: 1}));
	})`, part)
}

// orderOnPage gives an order as another operator would, past the dialog.
func orderOnPage(t *testing.T, b *browser.Browser, token, path, body string) {
	t.Helper()
	const post = `fetch("../v1/" + arguments[1], {method: "POST", body: arguments[2],
		headers: {"Content-Type": "application/json", ...(arguments[0] && {Authorization: "Bearer " + arguments[0]})}}).then(r => r.ok || r.text())`
	if answer := b.Eval(post, token, path, body); answer != "true" {
		t.Fatalf("POST /v1/%s = %s", path, answer)
	}
}

func TestThePageFollowsACrash(t *testing.T) {
	tier.Nightly(t)
	const zone, token = "<img src=x onerror=alert(1)>", "order-0123456789abcdef"
	b := startBrowser(t)
	c := startCompanions(t, companions.Options{Nodes: 3, Flags: []string{"--zone=" + zone, "--token_file=" + tokenFile(t, token)}})
	old := primaryOf(t, c)
	watched, third := othersThan(c, old)[0], othersThan(c, old)[1]
	b.Open(urlOf(watched, "/"))
	b.Await("#verdict", old.Name+" takes writes")
	b.Await("#verdict", "Survives 1 more failure")
	b.Await("#picture h3", zone)
	b.Await("#nodes", zone)
	if images := b.Eval(`document.querySelectorAll("main img").length`); images != "0" {
		t.Errorf("the name of the zone has made %s elements", images)
	}
	b.Await("#chart-lag tbody", watched.Name)
	b.Await("#chart-tps tbody", old.Name)
	pointAtChart(b, 0.9)
	late := b.Text("#chart-lag thead")
	if pointAtChart(b, 0.1); b.Text("#chart-lag thead") == late {
		t.Errorf("the legend stays at %q when the cursor moves", late)
	}
	id := fmt.Sprintf("%06d at 127.0.0.1", awaitBulletin(t, c, "all nodes are up", companions.Healthy(3)).SystemID%1e6)
	if header, tab := b.Text("header"), b.Eval("document.title"); !strings.Contains(header, id) || !strings.HasPrefix(tab, id) {
		t.Errorf("the header is %q and the tab %q, want %q in both", header, tab, id)
	}
	b.Eval("window.loadedOnce = true")

	openNode(b, old)
	version, _, _ := strings.Cut(valueOn(t, old, "SHOW server_version"), " ")
	for _, fact := range []string{"PostgreSQL\n" + version, " of " + valueOn(t, old, "SHOW max_connections"), "% of ", "written", "started ", "is the primary already"} {
		b.Await("#node", fact)
	}
	pressOn(b, "#back")
	b.Await("#nodes a:focus", old.Name)

	orderOnPage(t, b, token, "pause", "{}")
	pgtest.OK(t, old.Kill())
	wantTheCauseFirst(t, b, old)
	pressOn(b, `#nodes button[data-order="reinit"][data-node="`+third.Name+`"]`)
	b.Await("#order", "need a primary that is up")
	if buttons := b.Text("#order button"); buttons != "Close" {
		t.Errorf("the dialog for a reinit without a primary has the buttons %q, want only Close", buttons)
	}
	b.Click("#order-close")
	b.Click(`button[data-order="resume"]`)
	b.Await("#order", "End the pause")
	b.Eval(`document.getElementById("order-token").value = arguments[0]`, token)
	b.Click("#order-confirm")
	b.Await("#order", "The pause has ended")
	b.Click("#order-close")
	next := awaitBulletin(t, c, "another node is the primary", companions.NewPrimary(old.Name)).Primary
	b.Await("#verdict", next+" takes writes")
	b.Await("#verdict", "Survives no further failure")
	b.Await("#warnings .warning", old.Name+": it is down")
	b.Await("#warnings code", "systemctl start helios")
	b.Await("#recent", next+" replaced "+old.Name+" as the primary. No writes for ")
	b.Await("#recent", "may have been lost")
	for _, text := range []string{"no answer", "old primary", "last report "} {
		b.Await(`#picture .card[data-node="`+old.Name+`"]`, text)
	}
	if red := b.Text("main .bad"); red != "" {
		t.Errorf("%q is red, although %s takes writes", red, next)
	}
	b.Await("#picture .card.primary", next)
	b.Await("#history", "Failover "+old.Name+" → "+next)

	pgtest.OK(t, third.Kill())
	b.Await("#verdict", "reaches no leader")
	b.Await("#warnings", "start the companions of "+strings.Join(slices.Sorted(slices.Values([]string{old.Name, third.Name})), ", "))
	openNode(b, third)
	b.Await("#node", "These values are old: the last report was ")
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

// wantTheCauseFirst checks the findings of a paused cluster whose primary is dead.
func wantTheCauseFirst(t *testing.T, b *browser.Browser, primary *companions.Node) {
	t.Helper()
	const first = "#warnings > .bad:first-child"
	b.Emulate(1366, 768, false)
	b.Await(first, primary.Name+": the primary does not answer, and the cluster is paused")
	b.Await(first+" code", "helios resume")
	b.Await(first+" summary", "follow from this")
	if bottom := b.Eval(`document.querySelector(arguments[0]).getBoundingClientRect().bottom + scrollY`, first); b.Eval(bottom+" <= 768") != "true" {
		t.Errorf("the first finding ends at %s pixels, want at most 768", bottom)
	}
	if text := b.Text("#warnings"); strings.Contains(text, "does not receive WAL") {
		t.Errorf("what only follows from the cause is not folded: %q", text)
	}
	pressOn(b, first+" summary")
	b.Await(first+" details", "does not receive WAL")
	if remedies := b.Text("#warnings code"); remedies != "helios resume\nsystemctl start helios" {
		t.Errorf("the findings have the commands %q, want only those of the cause", remedies)
	}
	b.Click(first + " .copy")
	b.Await("#copied", "Copied: helios resume")
}

func TestThePageGivesOrdersOnlyWithTheToken(t *testing.T) {
	tier.Nightly(t)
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
	awaitOrder(t, b, next.Name+" is the primary.")
	if now := primaryOf(t, c); now != next {
		t.Fatalf("%s is the primary after a switchover to %s", now.Name, next.Name)
	}
	b.Press(browser.Enter) // closes the dialog
	b.Await(`tr[data-node="`+next.Name+`"] button[aria-disabled]:focus`, "Switch over")
	b.Await("#history", "Switchover "+old.Name+" → "+next.Name)
	awaitBulletin(t, c, "the old primary is a replica", companions.Healthy(3))

	b.Click(orderButton("restart", third))
	b.Await("#order", "need this replica")
	orderOnPage(t, b, token, "switchover", `{"to": "`+third.Name+`"}`)
	awaitBulletin(t, c, "all nodes follow the third", companions.Healthy(3))
	b.Await("#order", "has changed from replica to primary")
	b.Await("#order", "Another node becomes the primary")
	if confirm := b.Text("#order-confirm"); confirm != "" {
		t.Errorf("the dialog offers %q for a node whose role has changed", confirm)
	}
	b.Click("#order-again")
	b.Await("#order-confirm.danger", "Restart")
	b.Click("#order-close")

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
			b.Click(orderButton("maintenance", next))
			b.Await("#order", "No failover remains")
			b.Click("#order-close")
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

func TestThePageKeepsATokenThatGetsNoAnswer(t *testing.T) {
	tier.Nightly(t)
	b := startBrowser(t)
	const token, readToken = "order-0123456789abcdef", "read-0123456789abcdef"
	c := startCompanions(t, overTLS(t, companions.Options{Nodes: 1, Flags: []string{"--token_file=" + tokenFile(t, token), "--read_token_file=" + tokenFile(t, readToken)}}))
	// The next check of a token gets no answer, until the page's own time limit ends it.
	const silence = `(real => { window.fetch = (path, init) => path !== "access.json" ? real(path, init) :
		new Promise((_, reject) => { window.fetch = real; init.signal.onabort = () => reject(init.signal.reason); }); return true; })(fetch.bind(window))`

	b.Open(pageOf(c.Nodes[0]))
	b.Await("#login", "needs a token")
	b.Eval(silence)
	b.Press(readToken + browser.Enter)
	b.Await("#login", "Try again")
	b.Press(browser.Enter)
	b.Await("#verdict", "takes writes")

	orderOnPage(t, b, token, "pause", "{}")
	b.Eval(silence)
	b.Click(`button[data-order="resume"]`)
	b.Await("#order[open]", "End the pause")
	b.Click("#order-confirm")
	b.Await("#order", "Refused: orders need a token")
	b.Eval(silence)
	b.Press(token + browser.Enter) // the field has the focus
	b.Await("#order", "Not sent, try again: the companion does not answer")
	awaitOrder(t, b, "The pause has ended")
}

// Without a token, the programs of this machine may give orders. Other pages in its browser may not.
func TestOtherPagesGiveNoOrdersAndDoNotFrameThePage(t *testing.T) {
	tier.Nightly(t)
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
