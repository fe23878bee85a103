package companion_test

import (
	"errors"
	"os"
	osexec "os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// mountVolume mounts a new file system on dir until the end of the test. Like one of mkfs, it belongs to
// root, and may have a directory lost+found.
func mountVolume(t testing.TB, dir string, lostFound bool) {
	t.Helper()
	pgtest.OK(t, os.MkdirAll(dir, 0o755))
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=400m,mode=755"); err != nil {
		t.Skip("cannot mount:", err)
	}
	t.Cleanup(func() { pgtest.OK(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	if lostFound {
		pgtest.OK(t, os.Mkdir(filepath.Join(dir, "lost+found"), 0o700))
	}
}

// giveToPostgres makes the owner of the directory like the owner of dir.
func giveToPostgres(t testing.TB, dir, like string) {
	t.Helper()
	info, err := os.Stat(like)
	pgtest.OK(t, err)
	pgtest.OK(t, os.Chown(dir, int(info.Sys().(*syscall.Stat_t).Uid), -1))
}

// awaitNoLeftovers waits until the directories contain no copy and no old files.
func awaitNoLeftovers(t testing.TB, dirs ...string) {
	t.Helper()
	for _, dir := range dirs {
		harness.Await(t, "the old files in and beside "+dir+" to be removed", func() bool {
			inside, _ := filepath.Glob(dir + "/pgsql_tmp.*") // the patterns are valid
			beside, _ := filepath.Glob(dir + ".*-*")
			return beside == nil && !slices.ContainsFunc(inside, func(path string) bool { return !strings.HasSuffix(path, ".conf") })
		})
	}
}

// Each data directory is a volume, in a directory of root. On n2, pg_wal is another volume.
func TestDataDirectoriesMayBeMountPoints(t *testing.T) {
	tier.Nightly(t)
	scratch := harness.TempDirOfServers(t)
	top := filepath.Join(scratch, "mnt")
	mountVolume(t, top+"/n1", true)
	mountVolume(t, top+"/n2", false)
	mountVolume(t, top+"/n2/pg_wal", true)
	giveToPostgres(t, top+"/n1", scratch) // lost+found stays root's, as if fsck had made it
	pgtest.OK(t, os.WriteFile(top+"/n1/lost+found/#12", nil, 0o600))
	c := startCompanions(t, companions.Options{Nodes: 2, Place: func(n *companions.Node) error {
		n.Dir = filepath.Join(top, n.Name)
		return nil
	}})
	n := c.Node("n2")
	execOn(t, c.Node("n1"), "CREATE TABLE t AS SELECT 1")
	reinitAndWait(t, c, n)
	awaitNoLeftovers(t, n.Dir, n.Dir+"/pg_wal")
	if info, err := os.Lstat(n.Dir + "/pg_wal"); err != nil || !info.IsDir() || answerOf(t, n, "SELECT count(*) FROM t") != "1" {
		t.Errorf("after the clone, pg_wal is %v, %v; want the volume, and the table", info, err)
	}
}

// Each node has its own volume at the same path, for a tablespace. The WAL of n2 is on a third one.
func TestACloneLeavesTablespacesAndWALOnTheirVolumes(t *testing.T) {
	tier.Nightly(t)
	top := harness.TempDirOfServers(t)
	ts, log := top+"/ts", top+"/wal"
	pgtest.OK(t, pgctl.MakeDir(ts))
	for _, dir := range []string{top + "/n1-ts", top + "/n2-ts", log} {
		mountVolume(t, dir, true)
		giveToPostgres(t, dir, top)
	}
	c := startCompanions(t, companions.Options{Nodes: 2, Place: func(n *companions.Node) error {
		n.Wrap(func(cmd *osexec.Cmd) {
			cmd.Args = append([]string{"unshare", "--mount", "sh", "-c", `mount --bind "$0" "$1" && shift && exec "$@"`, top + "/" + n.Name + "-ts", ts}, cmd.Args...)
			cmd.Path, cmd.Err = osexec.LookPath("unshare")
		})
		return nil
	}})
	n := c.Node("n2")
	pgtest.OK(t, errors.Join(n.StopCompanion(), n.StopPostgres(pgtest.Context(t), pgctl.Fast)))
	pgtest.OK(t, osexec.CommandContext(t.Context(), "sh", "-ec", `mv "$0"/* "$1"; rmdir "$0"; ln -s "$1" "$0"`, n.Dir+"/pg_wal", log).Run())
	pgtest.OK(t, n.Start())
	execOn(t, c.Node("n1"), "CREATE TABLESPACE ts LOCATION '"+ts+"'", "CREATE TABLE t TABLESPACE ts AS SELECT generate_series(1, 100000)")
	wantPlaces := func(match func(got, volume string) bool) {
		t.Helper()
		harness.Await(t, "n2 to have the table", func() bool { return answerOf(t, n, "SELECT count(*) FROM t") == "100000" })
		place := answerOf(t, n, "SELECT pg_tablespace_location(oid) FROM pg_tablespace WHERE spcname = 'ts'")
		if link, err := os.Readlink(n.Dir + "/pg_wal"); !match(place, ts) || !match(link, log) {
			t.Fatalf("the tablespace is in %s, and the WAL in %s, %v; want them on %s and %s", place, link, err, ts, log)
		}
	}
	same := func(got, volume string) bool { return got == volume }
	wantPlaces(same)
	reinitAndWait(t, c, n)
	wantPlaces(same)
	awaitNoLeftovers(t, n.Dir, top+"/n2-ts", ts, log)

	// The files on the volumes may belong to a data directory that was only moved away.
	pgtest.OK(t, os.Rename(n.Dir, n.Dir+"-away"))
	harness.Await(t, "n2 to be cloned", func() bool { return harness.FileExists(n.Dir + "/PG_VERSION") })
	wantPlaces(func(got, volume string) bool { return filepath.Dir(got) == volume })
}

func TestAReinitWithoutSpaceIsRefused(t *testing.T) {
	tier.Nightly(t)
	volume := harness.TempDirOfServers(t) + "/volume"
	mountVolume(t, volume, false)
	c := startCompanions(t, companions.Options{Nodes: 2, Place: func(n *companions.Node) error {
		if n.Name == "n2" {
			n.Dir = volume + "/n2"
		}
		return nil
	}})
	n := c.Node("n2")
	var st syscall.Statfs_t
	pgtest.OK(t, syscall.Statfs(volume, &st))
	used := int64(st.Blocks-st.Bfree) * st.Bsize
	pgtest.OK(t, syscall.Mount("", volume, "", syscall.MS_REMOUNT, "size="+strconv.FormatInt(used+40<<20, 10)))
	started := answerOf(t, n, "pg_postmaster_start_time()")
	orders := operator(t, c.Nodes...)
	harness.Await(t, "a refusal for lack of space", func() bool {
		_, err := orders.Reinit(pgtest.Context(t), n.Name)
		if err == nil {
			t.Fatal("Reinit = nil, want a refusal for lack of space")
		}
		return strings.Contains(err.Error(), "not enough space") // a busy machine may be without a leader for a moment
	})
	awaitBulletin(t, c, "n2 streams", companions.Healthy(2))
	if now := answerOf(t, n, "pg_postmaster_start_time()"); now != started {
		t.Errorf("n2 was started at %q, want %s", now, started)
	}
}
