package agent

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The relay may still be working on the last request of a standby when the clone begins.
func TestALateRequestOfReplacedDataCausesNoSecondClone(t *testing.T) {
	tier.Nightly(t)
	m := newCluster(t, "n1", "n2")
	m.found(async)
	n1, n2, ctx := m.nodes[0], m.nodes[1], pgtest.Context(t)
	n1.keepNoWAL()
	m.writeWhileAway(n2, n1, func() {
		for range 3 {
			n1.exec("CREATE TABLE t (); DROP TABLE t")
			n1.exec("SELECT pg_switch_wal()")
			n1.exec("CHECKPOINT")
		}
	})
	hold := filepath.Join(m.dir, "hold") // the clone waits while this file exists
	n2.cfg.strandedFor, n2.cfg.CloneCommand = time.Millisecond, []string{"sh", "-c", `touch "$0"; while [ -e "$0" ]; do sleep 0.02; done; false`, hold}
	n2.start(m)
	await(t, "the clone begins", func() bool { return exists(hold) })
	at, before := n2.Relay().Stranded("n2")
	cfg, err := peerConn(n2.member, true)
	pgtest.OK(t, err)
	cfg.RuntimeParams["application_name"] = "n2"
	late, err := replication.Connect(ctx, cfg)
	pgtest.OK(t, err)
	defer late.Close()
	late.Start(ctx, "", at, 1, "")
	await(t, "the relay has refused the request", func() bool { _, long := n2.Relay().Stranded("n2"); return long > before })
	pgtest.OK(t, os.Remove(hold))
	await(t, "the clone has ended", func() bool { return n2.pg.Running() })
	pgtest.OK(t, n2.lockServer(ctx))
	defer n2.unlockServer()
	if at, long := n2.copier.stranded(); at != 0 {
		t.Errorf("the new data counts as stranded at %s for %v, and would be cloned again", at, long)
	}
}
