package companion_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
)

// postmasterOf returns the process ID of a node's postmaster.
func postmasterOf(t *testing.T, n *companions.Node) (pid int) {
	t.Helper()
	lock := must.ReadFile(t, filepath.Join(n.Dir, "postmaster.pid"))
	_, err := fmt.Sscan(string(lock), &pid)
	pgtest.OK(t, err)
	return pid
}

// After a reboot, another process of the server's user may have the ID in postmaster.pid. A server in single-user mode,
// which recovers the data for a rewind, writes its ID with a minus sign.
func TestAnOldPrimaryIsRewoundAlthoughItsProcessIDIsTaken(t *testing.T) {
	tier.CI(t)
	for name, sign := range map[string]int{"of the postmaster": 1, "of a recovery": -1} {
		t.Run(name, func(t *testing.T) {
			if sign < 0 {
				tier.Nightly(t)
			}
			c := startCompanions(t, companions.Options{Nodes: 2, Witness: true, Flags: []string{"--auto_failover=off"}})
			old, next := c.Nodes[0], c.Nodes[1]
			execOn(t, old, "CREATE TABLE kept ()")
			harness.Await(t, "the replica to have the table", func() bool { return queryOn[bool](t, next, "SELECT to_regclass('kept') IS NOT NULL") })
			path := filepath.Join(old.Dir, queryOn[string](t, old, "SELECT pg_relation_filepath('kept')"))
			file, err := os.Open(path) // while it is open, no new file gets its inode
			pgtest.OK(t, err)
			defer file.Close()
			haltNode(t, next)
			execOn(t, old, "CREATE TABLE lost ()")
			pgtest.OK(t, old.Kill())
			pgtest.OK(t, next.Start())
			harness.Await(t, "a failover that loses the table", func() bool {
				_, err := operator(t, next).Failover(pgtest.Context(t), api.Failover{To: next.Name, Force: true})
				return err == nil
			})

			lock := filepath.Join(old.Dir, "postmaster.pid")
			_, rest, _ := strings.Cut(string(must.ReadFile(t, lock)), "\n")
			pgtest.OK(t, pgctl.WriteFile(lock, fmt.Sprintf("%d\n%s", sign*postmasterOf(t, next), rest)))
			pgtest.OK(t, old.Start())
			awaitBulletin(t, c, "the old primary follows", companions.Healthy(3))
			was, err := file.Stat()
			pgtest.OK(t, err)
			if now, err := os.Stat(path); err != nil || !os.SameFile(was, now) {
				t.Errorf("%s was cloned (%v), want a rewind", old.Name, err)
			}
		})
	}
}
