package integration_test

import (
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

func TestTheDoctorFindsFullDisksOfAllNodes(t *testing.T) {
	data, states := smallDisk(t), smallDisk(t)
	c := startCompanions(t, companions.Options{Nodes: 2, Witness: true, Place: func(n *companions.Node) error {
		if n.Name == "n1" {
			n.Dir = filepath.Join(data, n.Name)
		} else {
			n.State = filepath.Join(states, n.Name)
		}
		return nil
	}})
	awaitNoProblem(t, c)

	pgtest.OK(t, fillDisk(filepath.Join(states, "ballast")))
	awaitFinding(t, c, "disk_space", c.Node("n2"), "state directory")
	awaitFinding(t, c, "disk_space", c.Node("w"), "state directory")
	pgtest.OK(t, os.Remove(filepath.Join(states, "ballast")))
	awaitNoProblem(t, c)

	pgtest.OK(t, fillDisk(filepath.Join(data, "ballast")))
	awaitFinding(t, c, "disk_space", c.Node("n1"), "data directory")
	awaitHealthRoute(t, c.Node("n1"), "/primary", http.StatusServiceUnavailable, "")
}
