package pgctl

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/heliosdb/helios/internal/companion/pgconf"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestAnOperatorsWALKeepSizeHolds(t *testing.T) {
	tier.CI(t)
	ctx, i := initialised(t, newDetached(t, "n1"))
	ours := map[string]string{"wal_keep_size": "1000TB"} // more than any volume has
	var volume syscall.Statfs_t
	ok(t, syscall.Statfs(filepath.Join(i.Dir(), "pg_wal"), &volume))
	fitting := fmt.Sprintf("%dMB", max(volume.Blocks*uint64(volume.Bsize)/8/(16<<20), 1)*16) // an eighth, in whole segments
	conf, err := os.ReadFile(filepath.Join(i.Dir(), "postgresql.conf"))
	ok(t, err)
	ok(t, i.Configure(map[string]string{"wal_keep_size": "16MB"}))
	ok(t, i.Start(ctx))
	check := func(when, want string) {
		t.Helper()
		ok(t, i.Configure(ours))
		_, err := i.ClearOverrides(ctx)
		ok(t, err)
		ok(t, i.Reload(ctx))
		if got := ask(ctx, t, i, "SHOW wal_keep_size"); pgconf.SettingSize(got) != pgconf.SettingSize(want) {
			t.Errorf("wal_keep_size %s = %s, want %s", when, got, want)
		}
	}
	addConf(t, i, "wal_keep_size = 0\n")
	check("from postgresql.conf", "0")
	run(ctx, t, i, "ALTER SYSTEM SET wal_keep_size = '32MB'")
	check("from ALTER SYSTEM", "32MB")
	run(ctx, t, i, "ALTER SYSTEM RESET wal_keep_size")
	ok(t, i.user.Rewrite(filepath.Join(i.Dir(), "postgresql.conf"), string(conf)))
	check("by default", fitting)
}
