package companion_test

import (
	"context"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliosdebug"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/client"
)

// screenshotDir returns the directory that `make screenshots` names, or a temporary one.
func screenshotDir(t *testing.T) string {
	t.Helper()
	dir := os.Getenv("HELIOS_SCREENSHOTS")
	if dir == "" {
		return t.TempDir()
	}
	pgtest.OK(t, os.MkdirAll(dir, 0o755))
	return dir
}

// fillCharts lets time pass.
func fillCharts(t *testing.T, d time.Duration) {
	t.Helper()
	pgtest.OK(t, wait.For(t.Context(), d))
}

func TestScreenshotsOfThreeNodes(t *testing.T) {
	tier.Nightly(t)
	dir := screenshotDir(t)
	b := startBrowser(t)
	c := startCompanions(t, companions.Options{Nodes: 3, Flags: []string{"--replication_mode=semisync"}})
	startLedgerWriters(t, c, writerCount)
	old := primaryOf(t, c)
	fillCharts(t, 40*time.Second)
	pgtest.OK(t, old.Kill())
	primary := c.Node(awaitBulletin(t, c, "another node is the primary", companions.NewPrimary(old.Name)).Primary)
	watched := othersThan(c, old)[0]
	if watched == primary {
		watched = othersThan(c, old)[1]
	}
	b.Open(pageOf(watched))
	b.Await("#warnings", old.Name+": it is down")
	b.Screenshot(filepath.Join(dir, "one-down.png"))
	b.Emulate(390, 800, false)
	fillCharts(t, 2*time.Second)
	b.Screenshot(filepath.Join(dir, "phone.png"))

	pgtest.OK(t, old.Start())
	b.Emulate(1280, 800, true)
	b.Await("#verdict", "Survives 1 more failure")
	fillCharts(t, 30*time.Second)
	b.Screenshot(filepath.Join(dir, "dark.png"))
	b.Emulate(1280, 800, false)
	fillCharts(t, time.Second)
	pointAtChart(b, 0.8)
	fillCharts(t, 6*time.Second)
	b.Screenshot(filepath.Join(dir, "healthy.png"))
	b.Open(pageOf(watched)) // without the cursor
	b.Await("#nodes", old.Name)
	openNode(b, old)
	fillCharts(t, 2*time.Second)
	b.Screenshot(filepath.Join(dir, "node.png"))
	pressOn(b, "#back")
	b.Click(orderButton("reinit", old))
	b.Await("#order", "is given up")
	b.Screenshot(filepath.Join(dir, "order.png"))
	b.Click("#order-close")

	// An ordered failover waits for the end of the lease, which is long enough for a picture.
	orders, err := client.New([]string{watched.Companion}, client.Options{})
	pgtest.OK(t, err)
	defer orders.Close()
	_, err = orders.ChangeSettings(t.Context(), api.SettingsPatch{Lease: new(api.Duration(12 * time.Second))})
	pgtest.OK(t, err)
	fillCharts(t, 2*time.Second)
	pgtest.OK(t, primary.Freeze())
	b.Await("#verdict", "No write is acknowledged")
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	orders.Failover(ctx, api.Failover{})
	b.Await("#warnings", "a failover is under way")
	b.Screenshot(filepath.Join(dir, "failover.png"))

	pgtest.OK(t, old.Kill())
	b.Await("#warnings", "start the companions of")
	fillCharts(t, 10*time.Second)
	b.Screenshot(filepath.Join(dir, "no-majority.png"))
	pgtest.OK(t, watched.Kill())
	b.Await("#outage", "does not answer")
	b.Screenshot(filepath.Join(dir, "companion-gone.png"))
}

// A shop with global reads and no catch_up, whose replica is a little behind.
func TestScreenshotsOfTheDebugPage(t *testing.T) {
	tier.Nightly(t)
	dir, b := screenshotDir(t), startBrowser(t)
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1}), pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, `CREATE TABLE orders (id int); CREATE TABLE products (id int);
		CREATE FUNCTION price_of(int) RETURNS int LANGUAGE sql AS 'SELECT max(id) FROM products'`))
	pgtest.OK(t, c.Lag(ctx, c.Replicas()[0], 20*time.Millisecond))
	db, err := helios.Open(c.DSN("consistency=global"))
	pgtest.OK(t, err)
	defer db.Close()
	page := httptest.NewServer(heliosdebug.Handler(db))
	defer page.Close()
	for range 100 {
		for _, statement := range []string{"SELECT count(*) FROM products", "INSERT INTO orders VALUES (1)", "SELECT count(*) FROM orders", "SELECT price_of(1)"} {
			harness.Exec(t, ctx, db, statement)
		}
		fillCharts(t, 40*time.Millisecond)
	}
	b.Emulate(1100, 600, false)
	b.Open(page.URL)
	b.Await("body", "function price_of is volatile")
	b.Screenshot(filepath.Join(dir, "debug-page.png"))
}

func TestScreenshotsOfThreeZones(t *testing.T) {
	tier.Nightly(t)
	dir := screenshotDir(t)
	b := startBrowser(t)
	zones := map[string]string{"n1": "fra-a", "n2": "fra-b", "n3": "fra-c"}
	c := startCompanions(t, companions.Options{Nodes: 3, Place: func(n *companions.Node) error {
		n.Flags = append(n.Flags, "--zone="+zones[n.Name])
		return nil
	}})
	startLedgerWriters(t, c, 1)
	old := primaryOf(t, c)
	watched := othersThan(c, old)[0]
	b.Open(pageOf(watched))
	fillCharts(t, 15*time.Second)
	b.Screenshot(filepath.Join(dir, "three-zones.png"))
	b.Emulate(390, 800, false)
	fillCharts(t, 2*time.Second)
	b.Screenshot(filepath.Join(dir, "three-zones-phone.png"))
	b.Emulate(1280, 800, false)

	orderOnPage(t, b, "", "pause", "{}")
	pgtest.OK(t, old.Kill())
	b.Await("#warnings", "and the cluster is paused")
	fillCharts(t, 10*time.Second)
	b.Screenshot(filepath.Join(dir, "paused.png"))
	openNode(b, old)
	fillCharts(t, 2*time.Second)
	b.Screenshot(filepath.Join(dir, "node-away.png"))
	pressOn(b, "#back")

	orderOnPage(t, b, "", "resume", "{}")
	primary := c.Node(awaitBulletin(t, c, "another node is the primary", companions.NewPrimary(old.Name)).Primary)
	pgtest.OK(t, old.Start())
	awaitBulletin(t, c, "the old primary is a replica", companions.Healthy(3))
	replica := slices.DeleteFunc(othersThan(c, old), func(n *companions.Node) bool { return n == primary })[0]
	b.Open(pageOf(primary))
	pgtest.OK(t, replica.Kill())
	b.Await("#warnings", replica.Name+": it is down")
	b.Screenshot(filepath.Join(dir, "replica-down.png"))
}

func TestScreenshotsOfTwoZones(t *testing.T) {
	tier.Alone(t) // it runs 20 nodes
	dir := screenshotDir(t)
	b := startBrowser(t)
	c := startCompanions(t, companions.Options{Nodes: 1, Flags: []string{"--zone=frankfurt", "--lease=10s", "--health_check_interval=1s", "--health_check_timeout=5s"}})
	for i := 2; i <= 20; i++ {
		_, err := c.Add(fmt.Sprint("n", i), false, "--zone="+[]string{"frankfurt", "virginia"}[(i-1)/10])
		pgtest.OK(t, err)
		awaitBulletin(t, c, "the new node streams", companions.Healthy(i))
	}
	startLedgerWriters(t, c, 1)
	b.Open(pageOf(c.Nodes[1]))
	fillCharts(t, 30*time.Second)
	b.Await("#nodes", "n20")
	b.Screenshot(filepath.Join(dir, "two-zones.png"))
}
