package pgtest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
)

// TB is the part of testing.TB that this package uses. The helios command links this package, so
// it does not import testing.
type TB interface {
	Cleanup(func())
	Context() context.Context
	Errorf(format string, args ...any)
	Failed() bool
	Fatal(args ...any)
	Helper()
	Logf(format string, args ...any)
	Skip(args ...any)
}

// patience is the time limit of every wait in a test. It is long enough for a busy machine.
const patience = 5 * time.Minute

// New starts a cluster for a test and closes it at the end of the test. If the test fails, it logs
// the end of every server's log. Without PostgreSQL the test is skipped, but with CI=true it fails.
func New(t TB, o Options) *Cluster {
	t.Helper()
	c, err := Start(Context(t), o)
	if errors.Is(err, ErrUnavailable) && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			c.logTails(t)
		}
		if err := c.Close(); err != nil {
			t.Errorf("closing the cluster: %v", err)
		}
	})
	return c
}

// logTails logs the end of every server's log.
func (c *Cluster) logTails(t TB) {
	t.Helper()
	for _, n := range c.Nodes {
		text, err := n.server.Log()
		if err != nil {
			t.Logf("log of %s: %v", n.Name, err)
		}
		t.Logf("log of %s ends with:\n%s", n.Name, text)
	}
}

// OK fails the test and ends it if err is not nil.
func OK(t TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Context returns the test's context with a time limit of 5 minutes.
func Context(t TB) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeoutCause(t.Context(), patience, fmt.Errorf("not done within %v", patience))
	t.Cleanup(cancel)
	return ctx
}

// Conn opens a superuser's connection to the node without a proxy, and closes it at the end of the
// test.
func (n *Node) Conn(t TB) *pgx.Conn {
	t.Helper()
	conn, err := n.Connect(Context(t))
	OK(t, err)
	t.Cleanup(func() { conn.Close(context.Background()) }) //nolint:errcheck // the node may be down
	return conn
}
