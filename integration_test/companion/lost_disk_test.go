package companion_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/topology"
)

// lose kills a node and deletes directories of it.
func lose(t testing.TB, n *companions.Node, dirs ...string) {
	t.Helper()
	pgtest.OK(t, n.Kill())
	for _, dir := range dirs {
		harness.Await(t, dir+" to be deleted", func() bool { return os.RemoveAll(dir) == nil }) // the guard may still write
	}
}

// markClusterData creates the table marker on the primary, and waits until all nodes have it.
func markClusterData(t testing.TB, c *companions.Cluster) {
	t.Helper()
	execOn(t, primaryOf(t, c), "CREATE TABLE marker ()")
	awaitMarked(t, c)
}

// awaitMarked waits until the cluster is healthy, and all nodes have the table marker at the address
// that drivers are told.
func awaitMarked(t testing.TB, c *companions.Cluster) *topology.Bulletin {
	t.Helper()
	for _, n := range c.Nodes {
		harness.Await(t, n.Name+" to have the data at "+n.Postgres, func() bool {
			return n.Postgres == "" || valueOn(t, n, "SELECT count(*)::text FROM marker") == "0"
		})
	}
	healthy := companions.Healthy(len(c.Nodes))
	return awaitBulletin(t, c, "all nodes are healthy at their addresses", func(b *topology.Bulletin) bool {
		return healthy(b) && !slices.ContainsFunc(b.Nodes, func(r topology.Reported) bool {
			return r.Addr != c.Node(r.Name).Postgres || r.Companion != c.Node(r.Name).Companion
		})
	})
}

// The first node has no join. It loses its disk, and later only its state, as does another node.
func TestNodesThatLostTheirStateComeBack(t *testing.T) {
	tier.Nightly(t)
	for name, secure := range map[string]bool{"without TLS": false, "with TLS": true} {
		t.Run(name, func(t *testing.T) {
			o := companions.Options{Nodes: 3}
			if secure {
				o = overTLS(t, o)
			}
			c := startCompanions(t, o)
			markClusterData(t, c)
			n1 := c.Nodes[0]
			lose(t, n1, n1.Dir, n1.State)
			awaitBulletin(t, c, "another node is the primary", companions.NewPrimary(n1.Name))
			pgtest.OK(t, n1.Start())
			awaitMarked(t, c)

			for _, n := range []*companions.Node{n1, primaryOf(t, c)} {
				lose(t, n, n.State)
				awaitBulletin(t, c, "another node is the primary", companions.NewPrimary(n.Name))
				pgtest.OK(t, n.Start())
				awaitMarked(t, c)
			}
		})
	}
}

// The first node comes back with a new disk while no other companion calls it.
func TestTheFirstNodeYieldsToItsOldCluster(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 2, Witness: true})
	markClusterData(t, c)
	n1, others := c.Nodes[0], c.Nodes[1:]
	lose(t, n1, n1.Dir, n1.State)
	awaitBulletin(t, c, "another node is the primary", companions.NewPrimary(n1.Name))
	// startAlone starts n1 while the others are stopped. They return when the condition holds.
	startAlone := func(until func() bool) {
		onEach(t, others, (*companions.Node).StopCompanion)
		pgtest.OK(t, n1.Start())
		harness.Await(t, "n1 to create a server", until)
		onEach(t, others, (*companions.Node).Start)
	}

	// The others return when n1 is the primary of a cluster of its own.
	startAlone(func() bool { b, err := n1.Bulletin(t.Context()); return err == nil && b.Primary == n1.Name })
	harness.Await(t, "the companion of n1 to end", func() bool { return !n1.Running() })
	if _, err := reach(pgtest.Context(t), n1); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("a connection to the server of the second cluster = %v, want it refused", err)
	}
	pgtest.OK(t, n1.Start())
	harness.Await(t, "the companion of n1 to refuse another start", func() bool { return !n1.Running() })
	if _, err := os.Stat(filepath.Join(n1.Dir, "PG_VERSION")); err != nil {
		t.Errorf("the data of the second cluster was not kept: %v", err)
	}

	// The others return while n1 runs initdb. With network = wan, it listens for 7.5 s.
	lose(t, n1, n1.Dir, n1.State)
	n1.Flags = append(n1.Flags, "--network=wan", "--lease=12s")
	startAlone(func() bool { return harness.FileExists(filepath.Join(n1.State, "pgpass")) })
	awaitMarked(t, c)
}

// withPeers returns a command for companions that get --peers instead of --join, as soon as *peers is
// not empty.
func withPeers(peers *[]string) func(...string) *exec.Cmd {
	return func(flags ...string) *exec.Cmd {
		if len(*peers) > 0 {
			flags = slices.DeleteFunc(flags, func(flag string) bool { return strings.HasPrefix(flag, "--join=") })
			flags = append(flags, "--peers="+strings.Join(*peers, ","))
		}
		return companionCommand(flags...)
	}
}

// All nodes have the same list of peers.
func TestPeersCreateOneCluster(t *testing.T) {
	tier.Nightly(t)
	var peers []string
	c := startCompanions(t, companions.Options{Nodes: 2, Witness: true, Command: withPeers(&peers)})
	markClusterData(t, c)
	n1, n2 := c.Nodes[0], c.Nodes[1]
	awaitSwitchover(t, c, n2)
	system := awaitMarked(t, c).SystemID
	peers = companionAddrs(c.Nodes)

	// n1 has a new disk, and starts long before the others.
	onEach(t, c.Nodes, (*companions.Node).StopCompanion)
	lose(t, n1, n1.Dir, n1.State)
	pgtest.OK(t, n1.Start())
	awaitAnswers(t, n1)
	onEach(t, c.Nodes[1:], (*companions.Node).Start)
	awaitMarked(t, c)

	// No node has a state, and only the primary has data.
	onEach(t, c.Nodes, (*companions.Node).KillCompanion)
	kept, emptied := n2, n1
	if _, err := os.Stat(filepath.Join(n2.Dir, "standby.signal")); err == nil {
		kept, emptied = n1, n2
	}
	lose(t, emptied, emptied.Dir, emptied.State)
	lose(t, kept, filepath.Join(kept.State, "log"), filepath.Join(kept.State, "agent.json"))
	lose(t, c.Nodes[2], c.Nodes[2].State)
	onEach(t, c.Nodes, (*companions.Node).Start)
	if b := awaitMarked(t, c); b.SystemID != system {
		t.Errorf("the cluster has system %d, want the existing %d", b.SystemID, system)
	}

	// All disks are empty.
	for _, n := range c.Nodes {
		lose(t, n, n.Dir, n.State)
	}
	onEach(t, c.Nodes, (*companions.Node).Start)
	if b := awaitBulletin(t, c, "there is a new cluster", companions.Healthy(3)); b.SystemID == system {
		t.Errorf("the new cluster has the old system %d", system)
	}
}

// awaitAnswers waits until a companion answers.
func awaitAnswers(t testing.TB, n *companions.Node) {
	t.Helper()
	harness.Await(t, n.Name+" to answer", func() bool { _, err := n.Bulletin(t.Context()); return err == nil })
}
