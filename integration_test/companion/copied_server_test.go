package companion_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The copy has no state directory. Its operator gives the password in $PGPASSFILE.
func TestAColdCopyOfAClusterIsAdopted(t *testing.T) {
	tier.Nightly(t)
	withoutTLS(t)
	source := startCompanions(t, companions.Options{Nodes: 1}).Nodes[0]
	execOn(t, source, "CREATE TABLE t AS SELECT 7 AS n")
	haltNode(t, source)
	t.Setenv("PGPASSFILE", filepath.Join(source.State, "pgpass"))
	c := startCompanions(t, companions.Options{Nodes: 2, Place: func(n *companions.Node) error {
		if n.Name == "n1" {
			runProgram(t, "cp", "-a", source.Dir, n.Dir)
			editHBA(t, n, func(rules string) string { return strings.ReplaceAll(rules, " trust", " scram-sha-256") })
		}
		return nil
	}})
	if n := queryOn[int](t, c.Node("n2"), "SELECT n FROM t"); n != 7 {
		t.Errorf("the replica of the copy has %d, want 7", n)
	}
}

// The link of the copy's tablespace leads to the files of its source.
func TestACopyThatSharesATablespaceDoesNotJoin(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 1})
	n1 := c.Nodes[0]
	pgtest.OK(t, pgctl.MakeDir(n1.Dir+".fast"))
	execOn(t, n1, "CREATE TABLESPACE fast LOCATION '"+n1.Dir+".fast'", "CREATE TABLE t TABLESPACE fast AS SELECT 1")
	haltNode(t, n1)
	copied := filepath.Join(filepath.Dir(n1.Dir), "n2")
	runProgram(t, "cp", "-a", n1.Dir, copied)
	pgtest.OK(t, pgctl.WriteFile(filepath.Join(copied, "standby.signal"), ""))
	pgtest.OK(t, n1.Start())
	awaitBulletin(t, c, "n1 is back", companions.Healthy(1))
	check := exec.CommandContext(pgtest.Context(t), heliosProgram(t), "server", "--check", "--name=n2", "--pgdata="+copied, "--state="+t.TempDir(), "--join="+n1.Companion)
	if out, err := check.CombinedOutput(); err == nil || !strings.Contains(string(out), "has a link to "+n1.Dir+".fast") {
		t.Errorf("helios server --check: %v, want it to name the link:\n%s", err, out)
	}
	n2, err := c.Add("n2", false)
	pgtest.OK(t, err)
	harness.Await(t, "the companion of the copy to end", func() bool {
		if _, err := os.Stat(filepath.Join(copied, "postmaster.pid")); err == nil {
			t.Fatal("the copy was started on the tablespace of its source")
		}
		return !n2.Running()
	})
}

// withoutTLS skips a test in which companions log in with passwords.
func withoutTLS(t *testing.T) {
	t.Helper()
	if secure, err := pgtest.TLSWanted(); err != nil || secure {
		t.Skip("the companions have certificates", err)
	}
}
