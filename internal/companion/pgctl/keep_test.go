package pgctl

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestTheDefaultOfWALKeepSizeFitsTheVolume(t *testing.T) {
	for megabytes, want := range map[float64]string{0: "1GB", 64: "16MB", 200: "16MB", 1024: "128MB", 5000: "624MB", 8192: "1GB", 1 << 20: "1GB"} {
		if got := keepSizeFor("1GB", megabytes*(1<<20)); got != want {
			t.Errorf("keepSizeFor(1GB, %v MB) = %s, want %s", megabytes, got, want)
		}
	}
}

func TestAnOperatorsWALKeepSizeHolds(t *testing.T) {
	ctx, i := initialised(t, newDetached(t, "n1"))
	ours := map[string]string{"wal_keep_size": "1000TB"} // more than any volume has
	var volume syscall.Statfs_t
	ok(t, syscall.Statfs(filepath.Join(i.Dir(), "pg_wal"), &volume))
	fitting := keepSizeFor("1000TB", float64(volume.Blocks)*float64(volume.Bsize))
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
		if got := ask(ctx, t, i, "SHOW wal_keep_size"); settingSize(got) != settingSize(want) {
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
