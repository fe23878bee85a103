package harness

import (
	"testing"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/lab/ports"
)

// FreePort returns a port that no other test gets until the end of this one.
func FreePort(t testing.TB) int {
	t.Helper()
	port, err := ports.Take()
	pgtest.OK(t, err)
	t.Cleanup(func() { ports.Give(port) })
	return port
}

// StartProxy starts a proxy before host:port, and closes it at the end of the test.
func StartProxy(t testing.TB, addr string) *pgtest.Proxy {
	t.Helper()
	link, err := pgtest.StartProxy(addr)
	pgtest.OK(t, err)
	t.Cleanup(func() { pgtest.OK(t, link.Close()) })
	return link
}
