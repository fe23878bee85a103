package companion_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/topology"
)

func TestStatusShowsHowFarACloneIs(t *testing.T) {
	tier.CI(t)
	c := startCompanions(t, companions.Options{Nodes: 1})
	_, err := c.Add("n2", false, `--clone_command=sh -c "head -c 3145728 /dev/zero >$0/part; exec sleep 600" %p`)
	pgtest.OK(t, err)
	awaitBulletin(t, c, "n2 names the size of its copy", func(b *topology.Bulletin) bool {
		return slices.ContainsFunc(b.Nodes, func(n topology.Reported) bool {
			return strings.HasPrefix(n.Reason, "becoming a standby of n1 (cloning: 3 of about ")
		})
	})
}
