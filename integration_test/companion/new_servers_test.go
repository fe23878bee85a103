package companion_test

import (
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// settingsOn returns the values of PostgreSQL's settings on a node, or the text of an error.
func settingsOn(t *testing.T, n *companions.Node, names ...string) string {
	t.Helper()
	return valueOn(t, n, "SELECT concat_ws(' ', current_setting('"+strings.Join(names, "'), current_setting('")+"'))")
}

func TestNewServersFollowTheConfiguration(t *testing.T) {
	tier.CI(t)
	c := startCompanions(t, companions.Options{Nodes: 3, Flags: []string{
		"--insecure", "--replication_mode=semisync", "--initdb_options=--locale=C.UTF-8 --wal-segsize=2",
	}})
	for _, n := range c.Nodes {
		const want = "on 2MB C.UTF-8 C 127.0.0.1"
		if got := settingsOn(t, n, "data_checksums", "wal_segment_size", "lc_time", "lc_messages", "listen_addresses"); got != want {
			t.Errorf("settings of %s = %s, want %s", n.Name, got, want)
		}
	}

	// The relays, the election and the return of the old primary all depend on the size of segments.
	writers := startLedgerWriters(t, c, 2)
	old := primaryOf(t, c)
	execOn(t, old, "CREATE TABLE filler AS SELECT generate_series(1, 100000)")
	pgtest.OK(t, old.Kill())
	awaitBulletin(t, c, "there is a new primary", companions.NewPrimary(old.Name))
	pgtest.OK(t, old.Start())
	writers.audit(0)

	pgtest.OK(t, old.StopCompanion())
	old.Flags = append(old.Flags, "--postgres_listen=127.0.0.1,127.0.0.2")
	pgtest.OK(t, old.Start())
	harness.Await(t, "PostgreSQL to listen on the new addresses", func() bool { return settingsOn(t, old, "listen_addresses") == "127.0.0.1,127.0.0.2" })
}
