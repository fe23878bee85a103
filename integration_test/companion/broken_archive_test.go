package companion_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/companion/restorecmd"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/topology"
)

// Also if a command for the archive hangs or fails, a standby is promoted and the others follow it.
func TestAFailoverDoesNotNeedTheArchive(t *testing.T) {
	tier.Nightly(t)
	const hang = "while [ -e PG_VERSION ] && [ -e postmaster.pid ]; do sleep 1; done; exit 1"
	for _, tt := range []brokenCommand{
		{"no such program", "restore_command", "pgbackrst archive-get %f %p", true, "does not exist or cannot be run"},
		{"hangs", "restore_command", hang, false, ""},
		{"the cleanup hangs", "recovery_end_command", hang, true, ""},
		{"no program for the cleanup", "recovery_end_command", "pg_archivecleanp /archive %r", false, ""},
	} {
		t.Run(tt.name, tt.failOver)
	}
}

// From version 16 on, PostgreSQL ends if it is to run a command with an unknown placeholder.
func TestAPercentSignInACommandStopsNoFailover(t *testing.T) {
	tier.Nightly(t)
	if harness.Major < 14 {
		t.Skip("PostgreSQL 13 reads restore_command only at its start")
	}
	for _, tt := range []brokenCommand{
		{"in a URL", "restore_command", "cp /archive/wal%2F%f %p", true, ""},
		{"in a date", "recovery_end_command", "date +%F", false, ""},
	} {
		t.Run(tt.name, tt.failOver)
	}
}

// A brokenCommand is a command for the archive with which PostgreSQL alone could not fail over.
type brokenCommand struct {
	name, setting, command string
	inFile                 bool   // the command is in postgresql.conf, and not set by ALTER SYSTEM
	reported               string // within seconds
}

// failOver gives the command to all nodes of a new cluster, and crashes the primary.
func (tt brokenCommand) failOver(t *testing.T) {
	c := startCompanions(t, companions.Options{Nodes: 3, Flags: []string{semisyncFlag}})
	k := startLedgerWriters(t, c, 1)
	for _, n := range c.Nodes {
		if tt.inFile {
			appendConf(t, n, tt.setting+" = '"+tt.command+"'")
		} else {
			execOn(t, n, "ALTER SYSTEM SET "+tt.setting+" = '"+tt.command+"'")
		}
		execOn(t, n, "SELECT pg_reload_conf()")
	}
	if companions.Program() == "" {
		for _, n := range c.Nodes {
			harness.Await(t, n.Name+" to wrap the command", func() bool { return valueOn(t, n, "SHOW "+tt.setting) == restorecmd.Wrap(tt.setting, tt.command) })
		}
	}
	k.await(20)
	old := primaryOf(t, c)
	pgtest.OK(t, old.Kill())
	awaitBulletin(t, c, "another node is the primary", companions.NewPrimary(old.Name))
	k.await(20)
	pgtest.OK(t, old.Start())
	awaitBulletin(t, c, "all nodes are healthy", companions.Healthy(3))
	k.audit(0)
	if tt.reported != "" {
		awaitBulletin(t, c, "the old primary reports the command", func(b *topology.Bulletin) bool {
			return slices.ContainsFunc(b.Nodes, func(n topology.Reported) bool {
				return n.Name == old.Name && slices.ContainsFunc(n.Problems, func(p topology.Problem) bool { return strings.Contains(p.What, tt.reported) })
			})
		})
	}
}

// appendConf adds lines to the postgresql.conf of a node.
func appendConf(t *testing.T, n *companions.Node, lines string) {
	t.Helper()
	path := filepath.Join(n.Dir, "postgresql.conf")
	pgtest.OK(t, pgctl.WriteFile(path, string(must.ReadFile(t, path))+lines+"\n"))
}
