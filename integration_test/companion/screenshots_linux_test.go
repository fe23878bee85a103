package companion_test

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestScreenshotsOfAFullDisk(t *testing.T) {
	tier.Nightly(t)
	dir := screenshotDir(t)
	b := startBrowser(t)
	disk := smallDisk(t)
	c := startCompanions(t, companions.Options{Nodes: 3, Place: func(n *companions.Node) error {
		if n.Name == "n1" {
			n.Dir = filepath.Join(disk, n.Name)
		}
		return nil
	}})
	b.Open(pageOf(c.Node("n2")))
	pgtest.OK(t, fillDisk(filepath.Join(disk, "ballast")))
	b.Await("#warnings", "is full")
	fillCharts(t, 5*time.Second)
	b.Screenshot(filepath.Join(dir, "full-disk.png"))
}
