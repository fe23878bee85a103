package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/topology"
)

func TestTopologyShowsEachReplicaOnceBelowItsHub(t *testing.T) {
	tier.Quick(t)
	for name, tt := range map[string]struct{ via, want string }{
		"a hub":                {"a: b:a c:a d:", "p|├─ a|│  ├─ b|│  └─ c|└─ d"},
		"a hub that is lost":   {"b:a c:", "p|├─ b|└─ c"},
		"reports in a circle":  {"a:b b:a", "p|├─ a|└─ b"},
		"a hub that was first": {"a:b b:", "p|└─ b|   └─ a"},
	} {
		t.Run(name, func(t *testing.T) {
			o := &api.Overview{Members: []failover.Member{{Name: "p"}}, Bulletin: &topology.Bulletin{Nodes: []topology.Reported{{Name: "p", Role: "primary"}}}}
			for pair := range strings.FieldsSeq(tt.via) {
				node, hub, _ := strings.Cut(pair, ":")
				o.Members = append(o.Members, failover.Member{Name: node})
				o.Bulletin.Nodes = append(o.Bulletin.Nodes, topology.Reported{Name: node, Role: "replica", Via: hub})
			}
			var out strings.Builder
			if err := writeTopology(&out, o); err != nil {
				t.Fatal(err)
			}
			if got := regexp.MustCompile(`  (primary|replica).*\n`).ReplaceAllString(out.String(), "|"); !strings.HasPrefix(got, tt.want+"|") {
				t.Errorf("topology = %q, want %q", got, tt.want)
			}
		})
	}
}
