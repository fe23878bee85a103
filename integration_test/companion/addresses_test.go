package companion_test

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/lab/ports"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// otherPort returns an unused address, and gives the port of the old one back at the end of the test.
func otherPort(t testing.TB, old string) string {
	t.Helper()
	port, err := ports.Take()
	pgtest.OK(t, err)
	addr, err := net.ResolveTCPAddr("tcp", old)
	pgtest.OK(t, err)
	t.Cleanup(func() { ports.Give(addr.Port) })
	return fmt.Sprintf("127.0.0.1:%d", port)
}

// Only the companion is restarted, so PostgreSQL still runs at its old address.
func TestANodeGetsNewAddresses(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 2, Witness: true})
	markClusterData(t, c)
	n1, n2 := c.Nodes[0], c.Nodes[1]
	pgtest.OK(t, n1.StopCompanion())
	n1.Postgres = otherPort(t, n1.Postgres)
	pgtest.OK(t, n1.Start())
	awaitMarked(t, c)

	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.2:0")
	if err != nil || n2.TLS() != nil {
		t.Skip("this machine has no address 127.0.0.2, or the certificate does not name it")
	}
	l.Close()
	pgtest.OK(t, n2.StopCompanion())
	n2.Companion, n2.Postgres = strings.Replace(n2.Companion, ".1:", ".2:", 1), strings.Replace(n2.Postgres, ".1:", ".2:", 1)
	pgtest.OK(t, n2.Start())
	awaitMarked(t, c)
}

func TestAllNodesGetNewAddresses(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 3})
	markClusterData(t, c)
	restart := func(change func()) {
		onEach(t, c.Nodes, (*companions.Node).Kill)
		change()
		onEach(t, c.Nodes, (*companions.Node).Start)
		awaitMarked(t, c)
	}
	restart(func() {
		for _, n := range c.Nodes {
			n.Companion, n.Postgres = otherPort(t, n.Companion), otherPort(t, n.Postgres)
		}
	})
	restart(func() { // each node gets the addresses of another one
		a, b, z := c.Nodes[0], c.Nodes[1], c.Nodes[2]
		a.Companion, b.Companion, z.Companion = b.Companion, z.Companion, a.Companion
		a.Postgres, b.Postgres, z.Postgres = z.Postgres, a.Postgres, b.Postgres
	})
}
