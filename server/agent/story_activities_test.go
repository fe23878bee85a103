package agent

import (
	"testing"

	"github.com/heliosdb/helios/internal/testkit/tier"
)

// Without track_activities the guard ends no busy writer, and in PostgreSQL 13 it finds no waiting commit.
func TestTheServerTracksActivities(t *testing.T) {
	tier.CI(t)
	m := newCluster(t, "n1")
	m.found(async)
	n := m.nodes[0]
	if _, err := n.pg.Conf().WriteShared(map[string]string{"track_activities": "off", "work_mem": "7MB"}); err != nil {
		t.Fatal(err)
	}
	n.exec("SELECT pg_reload_conf()")
	await(t, "the parameters are in effect", func() bool { return n.holds("SELECT current_setting('work_mem') = '7MB'") })
	if !n.holds("SELECT state_change IS NOT NULL FROM pg_stat_activity WHERE pid = pg_backend_pid()") {
		t.Error("a parameter of the cluster has turned track_activities off")
	}
}
