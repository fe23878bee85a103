package companion_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// companionKill names the environment variable that makes a companion kill itself.
const companionKill = "HELIOS_TEST_COMPANION_DIES"

// A killPoint is a moment of a failover at which a companion kills itself, like kill -9. Either the
// leader kills itself right before a step, or the companion of the elected node kills itself right
// after the promotion. Only the first companion that reaches the moment kills itself.
type killPoint struct {
	At   string // name of the step in the leader's log, such as "seal", or killPromoted
	Note string // path of a file; a companion kills itself only if the file exists, and removes it
}

// killPromoted is the moment when the elected node has promoted its server, but the leader does not
// know that yet.
const killPromoted = "promoted"

// killingHandler is the log handler of a companion that is to kill itself. It finds the step by the
// log message.
type killingHandler struct {
	slog.Handler
	point killPoint
}

// withKillPoint returns a handler that logs like h. If the environment contains a killPoint, the
// handler also ends the process at that moment.
func withKillPoint(h slog.Handler) slog.Handler {
	text := os.Getenv(companionKill)
	if text == "" {
		return h
	}
	m := &killingHandler{Handler: h}
	if err := json.Unmarshal([]byte(text), &m.point); err != nil {
		panic(err)
	}
	return m
}

// Enabled implements slog.Handler. It accepts every level, since the message to look for may have a
// level that is not logged.
func (m *killingHandler) Enabled(context.Context, slog.Level) bool { return true }

// Handle implements slog.Handler.
func (m *killingHandler) Handle(ctx context.Context, r slog.Record) error {
	if m.Handler.Enabled(ctx, r.Level) {
		if err := m.Handler.Handle(ctx, r); err != nil {
			return err
		}
	}
	if m.point.At == killPromoted && r.Message == "the server is now the primary" {
		m.die()
	}
	if r.Message != "the leader acts" {
		return nil
	}
	r.Attrs(func(a slog.Attr) bool {
		if a.Key == "does" && a.Value.String() == m.point.At {
			m.die()
		}
		return true
	})
	return nil
}

// WithAttrs implements slog.Handler.
func (m *killingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &killingHandler{m.Handler.WithAttrs(attrs), m.point}
}

// die ends the process if it can remove the file Note. The file does not exist while the cluster is
// being created, nor after another leader has killed itself.
func (m *killingHandler) die() {
	if os.Remove(m.point.Note) != nil {
		return
	}
	syscall.Kill(os.Getpid(), syscall.SIGKILL)
	select {}
}

// The leading companion dies during a failover. The next leader continues with the same step.
func TestAFailoverContinuesWhenItsLeaderDies(t *testing.T) {
	tier.Nightly(t)
	moments := []string{"fence", "seal", "elect", "promote", "ready"}
	if testing.Short() {
		moments = moments[3:4]
	}
	for _, at := range moments {
		t.Run("before "+at, func(t *testing.T) {
			c, arm := startWithKillPoint(t, at)
			k := startLedgerWriters(t, c, writerCount)
			old := primaryOf(t, c)
			arm()
			fault := time.Now()
			pgtest.OK(t, old.KillPostgres())
			awaitCrash(t, "the leader", c.Nodes)
			k.await(50)
			gap := k.ledger.Gap(fault)
			for _, n := range c.Nodes {
				if !n.Running() {
					t.Logf("FIGURES write gap %v; %s was the leader and died before step %q", gap, n.Name, at)
					pgtest.OK(t, n.Start())
				}
			}
			k.await(20)
			k.audit(0)
		})
	}
}

// startWithKillPoint starts three nodes. The parameter at is the moment at which one of their
// companions kills itself; see [killPoint]. No companion does so before arm is called.
func startWithKillPoint(t *testing.T, at string, flags ...string) (c *companions.Cluster, arm func()) {
	t.Helper()
	if companions.Program() != "" {
		t.Skip("only a companion that runs in the test binary can kill itself")
	}
	point := killPoint{At: at, Note: filepath.Join(harness.TempDirOfServers(t), "a companion may die")}
	text, err := json.Marshal(point)
	pgtest.OK(t, err)
	c = startCompanions(t, companions.Options{Nodes: 3, Flags: flags, Place: func(n *companions.Node) error {
		n.Wrap(func(cmd *exec.Cmd) { cmd.Env = append(cmd.Env, fmt.Sprintf("%s=%s", companionKill, text)) })
		return nil
	}})
	return c, func() {
		pgtest.OK(t, os.WriteFile(point.Note, nil, 0o600))
	}
}

// awaitCrash returns the first of the nodes whose companion has ended, as soon as there is one.
func awaitCrash(t testing.TB, who string, nodes []*companions.Node) *companions.Node {
	t.Helper()
	var at int
	harness.Await(t, who+" to crash", func() bool {
		at = slices.IndexFunc(nodes, func(n *companions.Node) bool { return !n.Running() })
		return at >= 0
	})
	return nodes[at]
}
