package companion_test

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// twoVersions returns the programs of the oldest and the newest PostgreSQL among that of the tests and
// those of the system.
func twoVersions(t *testing.T) (older, newer pgctl.Binaries) {
	t.Helper()
	all := []pgctl.Binaries{harness.PostgresPrograms(t)}
	dirs, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	for _, dir := range dirs {
		if b, err := pgctl.BinariesIn(dir); err == nil {
			all = append(all, b)
		}
	}
	slices.SortFunc(all, func(a, b pgctl.Binaries) int { return cmp.Compare(a.Major(), b.Major()) })
	if older, newer = all[0], all[len(all)-1]; older.Major() == newer.Major() {
		t.Skip("needs two major versions of PostgreSQL: make test-versions runs it")
	}
	return older, newer
}

// All nodes were stopped, and pg_upgrade has replaced the primary's data. The replicas have the old
// version, and must not take writes that the upgraded data would lack.
func TestAnUpgradedPrimaryIsNotReplacedByTheOldVersion(t *testing.T) {
	tier.Nightly(t)
	older, newer := twoVersions(t)
	c := &countedCluster{t: t, Cluster: startCompanions(t, companions.Options{Nodes: 3, Flags: []string{"--pg_bin=" + older.Dir}})}
	primary := primaryOf(t, c.Cluster)
	execOn(t, primary, "CREATE TABLE counted (n int)")
	c.add(100)
	epoch := c.epoch()
	c.pause(true)
	onEach(t, c.Nodes, (*companions.Node).StopCompanion)
	for _, n := range c.Nodes {
		pgtest.OK(t, n.StopPostgres(pgtest.Context(t), pgctl.Fast))
	}

	upgraded, kept := primary.Dir+".new", primary.Dir+".old"
	initdb := []string{newer.Program("initdb"), "-D", upgraded, "-U", pgctl.Superuser, "--locale=C", "-E", "UTF8", "--no-sync", "--data-checksums"}
	upgrade := []string{newer.Program("pg_upgrade"), "-b", older.Dir, "-B", newer.Dir, "-d", primary.Dir, "-D", upgraded, "-U", pgctl.Superuser}
	for _, args := range [][]string{initdb, upgrade} {
		cmd, err := pgctl.Command(pgtest.Context(t), primary.Dir+".run", args[0], args[1:]...)
		pgtest.OK(t, err)
		cmd.Dir = primary.Dir + ".run" // pg_upgrade needs a working directory that it may write to
		harness.OutputOf(t, cmd)
	}
	pgtest.OK(t, os.Rename(primary.Dir, kept))
	pgtest.OK(t, os.Rename(upgraded, primary.Dir))
	primary.Flags = []string{"--pg_bin=" + newer.Dir}
	onEach(t, c.Nodes, (*companions.Node).Start)
	c.awaitWarning(primary.Name, "paused")
	c.pause(false)
	if b := c.awaitWarning(primary.Name, "has no failover", "was upgraded", "to keep the upgrade"); b.Epoch != epoch+1 {
		t.Errorf("the cluster is in epoch %d, want %d: no node may have been elected", b.Epoch, epoch+1)
	}

	pgtest.OK(t, primary.Kill()) // go back, as the warning says
	pgtest.OK(t, os.RemoveAll(primary.Dir))
	pgtest.OK(t, os.Rename(kept, primary.Dir))
	primary.Flags = nil
	pgtest.OK(t, primary.Start())
	c.expectSuccessor(epoch)
	c.expectHealed()
}
