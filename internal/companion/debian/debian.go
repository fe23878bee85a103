package debian

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgconf"
	"github.com/heliosdb/helios/topology"
)

// ProblemCode is the code of the problems that [Check] returns.
const ProblemCode = "old_registration"

// Check returns a problem for each cluster of another major version that has dataDir as its data directory. A cluster is
// a directory VERSION/NAME with a postgresql.conf (get_version_clusters and cluster_data_directory in PgCommon.pm).
func Check(dataDir string) (problems []topology.Problem) {
	root, major := cmp.Or(os.Getenv("PG_CLUSTER_CONF_ROOT"), "/etc/postgresql"), datadir.Major(dataDir)
	files, _ := fs.Glob(os.DirFS(root), "[0-9]*/*/postgresql.conf") // the pattern is well-formed
	for _, file := range files {
		version, name, _ := strings.Cut(filepath.Dir(file), "/")
		if major == 0 || version == strconv.Itoa(major) {
			continue
		}
		var conf pgconf.Reader
		conf.Read(filepath.Join(root, file), pgconf.MaxIncludes)
		dir := cmp.Or(conf.Values()["data_directory"], filepath.Join(root, version, name))
		if disk.Resolved(dir) == disk.Resolved(dataDir) || disk.Resolved(filepath.Join(root, version, name, "pgdata")) == disk.Resolved(dataDir) { // an old link
			problems = append(problems, topology.Problem{
				Code: ProblemCode,
				What: fmt.Sprintf("its data of PostgreSQL %d is registered as the cluster %s/%s: pg_dropcluster %[2]s %[3]s and apt purge postgresql-%[2]s would delete it", major, version, name),
				Fix:  fmt.Sprintf("after helios upgrade finish, register it as %d/%s; docs/cluster/upgrade.md has the steps", major, name),
			})
		}
	}
	return problems
}
