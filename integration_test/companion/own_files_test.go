package companion_test

import (
	"os"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestACompanionLooksAfterItsSettingsFileAndTheLog(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, overTLS(t, companions.Options{Nodes: 1}))
	n := c.Node("n1")

	t.Run("a loss of power has emptied the settings file", func(t *testing.T) {
		pgtest.OK(t, n.Kill())
		pgtest.OK(t, os.Truncate(n.Dir+"/pgctl.conf", 0))
		pgtest.OK(t, n.Start())
		var ssl string
		harness.Await(t, "the server to answer", func() bool {
			ssl = answerOf(t, n, "current_setting('ssl')")
			return ssl != ""
		})
		if ssl != "on" {
			t.Errorf("ssl = %q, want on", ssl)
		}
	})

	t.Run("the log has become large", func(t *testing.T) {
		pgtest.OK(t, os.Truncate(n.Dir+".log", 65<<20))
		harness.Await(t, "the log to be rotated", func() bool {
			info, err := os.Stat(n.Dir + ".log")
			return err == nil && info.Size() < 1<<20 && harness.FileExists(n.Dir+".pgctl/previous.log")
		})
		execOn(t, n, "DO $$ BEGIN RAISE LOG 'after the rotation'; END $$")
		if text, err := os.ReadFile(n.Dir + ".log"); len(text) > 1<<20 || !harness.ContainsAll(string(text), "after the rotation") {
			t.Errorf("the log has %d bytes, %v; want few, with the new line", len(text), err)
		}
	})
}
