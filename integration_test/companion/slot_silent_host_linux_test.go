package companion_test

import (
	"fmt"
	"net"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// silentPort returns a port of this machine that answers no SYN, because its queue of connections is full.
func silentPort(t *testing.T) int {
	t.Helper()
	socket, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	pgtest.OK(t, err)
	t.Cleanup(func() { syscall.Close(socket) })
	port := harness.FreePort(t)
	pgtest.OK(t, syscall.Bind(socket, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: port}))
	pgtest.OK(t, syscall.Listen(socket, 0))
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", fmt.Sprint("127.0.0.1:", port))
	pgtest.OK(t, err)
	t.Cleanup(func() { conn.Close() })
	return port
}

// A subscriber ignores connect_timeout. Without the keys of the manual, it waits for over two minutes.
func TestTheSubscriptionOfTheManualLeavesASilentHost(t *testing.T) {
	tier.Nightly(t)
	keys := regexp.MustCompile(`user=cdc([^']*)'`).FindSubmatch(must.ReadFile(t, "../../docs/cluster/logical.md"))
	if keys == nil {
		t.Fatal("the manual has no subscription")
	}
	c := startSlotCluster(t, 1)
	c.awaitConsumer()
	conninfo := strings.NewReplacer("host=", "host=127.0.0.1,", "port=", fmt.Sprintf("port=%d,", silentPort(t))).Replace(c.conninfo) + string(keys[1])
	subscriber := pgtest.New(t, pgtest.Options{}).Primary()
	pgtest.OK(t, subscriber.Exec(pgtest.Context(t), "CREATE TABLE events (id int PRIMARY KEY)"))
	pgtest.OK(t, subscriber.Exec(harness.Within(t, time.Minute), "CREATE SUBSCRIPTION events CONNECTION '"+conninfo+"' PUBLICATION events"))
}
