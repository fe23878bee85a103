package debian

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
)

func TestOnlyTheSameDataUnderAnotherVersionIsAProblem(t *testing.T) {
	data := t.TempDir()
	must.OK(t, os.WriteFile(data+"/PG_VERSION", []byte("17\n"), 0o600))
	for name, tt := range map[string]struct{ cluster, dir, want string }{
		"the old version":        {"15/main", data + "/", "pg_dropcluster 15 main and apt purge postgresql-15"},
		"the present version":    {"17/main", data, ""},
		"another data directory": {"15/main", t.TempDir(), ""},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			t.Setenv("PG_CLUSTER_CONF_ROOT", root)
			must.OK(t, os.MkdirAll(filepath.Join(root, tt.cluster), 0o700))
			must.OK(t, os.WriteFile(filepath.Join(root, tt.cluster, "postgresql.conf"), []byte("data_directory = '"+tt.dir+"'\t# comment\n"), 0o600))
			got := Check(data)
			if (len(got) > 0) != (tt.want != "") || (len(got) > 0 && !strings.Contains(got[0].What, tt.want)) {
				t.Errorf("Check = %+v, want %q", got, tt.want)
			}
		})
	}
}
