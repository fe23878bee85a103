package companion_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	osexec "os/exec"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// limitDescriptors makes a command run with at most n file descriptors.
func limitDescriptors(cmd *osexec.Cmd, n int) {
	cmd.Args = append([]string{"sh", "-c", fmt.Sprintf(`ulimit -n %d && exec "$0" "$@"`, n)}, cmd.Args...)
	cmd.Path = "/bin/sh"
}

// Clients without credentials open more connections to the primary's companion than it has
// descriptors, and leave them open. The other companion is restarted, and still gets its connections.
// Without it, the primary would get no lease, and commits would wait.
func TestIdleClientsDoNotStopCommits(t *testing.T) {
	tier.Nightly(t)
	const descriptors = 256
	c := startCompanions(t, companions.Options{Nodes: 2, Place: func(n *companions.Node) error {
		n.Wrap(func(cmd *osexec.Cmd) { limitDescriptors(cmd, descriptors) })
		return nil
	}})
	primary, other := primaryOf(t, c), standbyOf(t, c)
	conn := connectTo(t, primary)
	defer conn.Close(context.Background())
	for range 2 * descriptors {
		idle, err := new(net.Dialer).DialContext(t.Context(), "tcp", primary.Companion)
		pgtest.OK(t, err)
		defer idle.Close()
		io.WriteString(idle, "GET /liveness HTTP/1.1\r\nHost: localhost\r\n\r\n") // fails if the companion has closed the connection
	}
	pgtest.OK(t, other.KillCompanion())
	pgtest.OK(t, other.Start())
	ctx, cancel := context.WithTimeoutCause(t.Context(), 90*time.Second, errors.New("not done while the clients are connected"))
	defer cancel()
	began := time.Now()
	for _, sql := range []string{"CREATE TABLE flood (id int)", "INSERT INTO flood VALUES (1)"} {
		if _, err := conn.Exec(ctx, sql); err != nil {
			t.Fatalf("%s: %v, %v", sql, err, context.Cause(ctx))
		}
	}
	t.Logf("FIGURES commits %v after the restart of %s", time.Since(began), other.Name)
}
