package companion_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/topology"
)

// recordingHook appends its arguments to the file NODE.calls. While the file hang exists, it does not
// end. On n3 it continues with the program pooler.
const recordingHook = `#!/bin/sh
cd "$(dirname "$0")"
node=$(cut -d '"' -f 4)
echo "$1 $2:$3" >>"$node.calls"
if [ -e hang ]; then exec sleep 900; fi
if [ "$node" = n3 ]; then exec ./pooler "$@"; fi
`

// hookFiles is the directory of a recordingHook.
type hookFiles struct {
	t   *testing.T
	dir string
}

// newHookFiles writes the hook, and the manual's hook for PgBouncer.
func newHookFiles(t *testing.T) hookFiles {
	t.Helper()
	dir := harness.TempDirOfServers(t)
	page := examplesOf(t, "cluster/hooks.md")
	page.find("## Example: PgBouncer")
	h := hookFiles{t, dir}
	h.write("hook", recordingHook)
	h.write("pooler", strings.NewReplacer("/var/lib/postgresql", dir, "/run/postgresql", dir).Replace(page.example("sh")))
	h.write("primary.ini", "")
	return h
}

func (h hookFiles) path(name string) string { return filepath.Join(h.dir, name) }

func (h hookFiles) write(name, text string) {
	h.t.Helper()
	pgtest.OK(h.t, pgctl.WriteFile(h.path(name), text))
	pgtest.OK(h.t, os.Chmod(h.path(name), 0o700))
}

// lastCall returns the role and the primary's address in the last call on a node.
func (h hookFiles) lastCall(n *companions.Node) string {
	text, _ := os.ReadFile(h.path(n.Name + ".calls")) // missing before the first call
	calls := strings.Split(strings.TrimSpace(string(text)), "\n")
	return calls[len(calls)-1]
}

// awaitRoles returns the primary when the hooks of all nodes know it and their own role.
func (h hookFiles) awaitRoles(c *companions.Cluster) (primary *companions.Node) {
	h.t.Helper()
	harness.Await(h.t, "the hooks to know the roles", func() bool {
		primary = primaryOf(h.t, c)
		return !slices.ContainsFunc(c.Nodes, func(n *companions.Node) bool {
			return h.lastCall(n) != map[bool]string{true: "primary ", false: "replica "}[n == primary]+primary.Postgres
		})
	})
	return primary
}

// awaitPooled returns when a pooler sends its clients to a node.
func awaitPooled(t *testing.T, pooler string, n *companions.Node) {
	t.Helper()
	harness.Await(t, "PgBouncer to reach "+n.Name, func() bool {
		conn, err := pgx.Connect(pgtest.Context(t), "postgres://postgres@"+pooler+"/postgres?sslmode=disable")
		if err != nil {
			return false
		}
		defer conn.Close(context.Background())
		var reached string
		err = conn.QueryRow(pgtest.Context(t), "SELECT '127.0.0.1:' || inet_server_port()").Scan(&reached)
		return err == nil && reached == n.Postgres
	})
}

// hookFails is the condition that the hook of exactly these nodes has failed.
func hookFails(names ...string) companions.Condition {
	return func(b *topology.Bulletin) bool {
		return !slices.ContainsFunc(b.Nodes, func(n topology.Reported) bool {
			return slices.Contains(names, n.Name) != slices.ContainsFunc(n.Problems, func(p topology.Problem) bool { return p.Code == "hook_failed" })
		})
	}
}

func TestHooksFollowTheRolesAndDelayNoFailover(t *testing.T) {
	tier.Nightly(t)
	h := newHookFiles(t)
	c := startCompanions(t, companions.Options{Nodes: 3, Flags: []string{"--on_role_change=" + h.path("hook"), "--hook_timeout=1h"}})
	primary := h.awaitRoles(c)
	awaitBulletin(t, c, "the hook of n3 fails without PgBouncer", hookFails("n3"))
	pooler := fronts.PgBouncer{Include: h.path("primary.ini"), PIDFile: h.path("pgbouncer.pid")}.Start(t, primary.Postgres)
	awaitBulletin(t, c, "the call is repeated with success", hookFails())
	awaitPooled(t, pooler, primary)

	_, err := operator(t, primary).Switchover(pgtest.Context(t), "")
	pgtest.OK(t, err)
	primary = h.awaitRoles(c)
	awaitPooled(t, pooler, primary)

	others := othersThan(c, primary)
	for _, n := range others {
		pgtest.OK(t, n.StopCompanion())
		if got := h.lastCall(n); !strings.HasPrefix(got, "none ") {
			t.Errorf("last call on %s after its stop = %q, want the role none", n.Name, got)
		}
	}
	harness.Await(t, "the primary without a lease to have the role none", func() bool { return h.lastCall(primary) == "none "+primary.Postgres })
	onEach(t, others, (*companions.Node).Start)
	primary = h.awaitRoles(c)

	awaitBulletin(t, c, "the cluster has healed", companions.Healthy(3))
	h.write("hang", "")
	pgtest.OK(t, primary.Kill())
	next := c.Node(awaitBulletin(t, c, "there is a new primary", companions.NewPrimary(primary.Name)).Primary)
	execOn(t, next, "CREATE TABLE written_while_hooks_hang ()")
}
