package companion_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// crashWithWAL starts two servers and a witness, and turns the replica off. The primary then writes at least size bytes of
// WAL without a checkpoint, and its machine crashes. Its last acknowledged commit has created the table last.
func crashWithWAL(t *testing.T, size wal.LSN, flags ...string) *companions.Cluster {
	t.Helper()
	c := startBulkCluster(t, companions.Options{Nodes: 2, Witness: true, Flags: flags})
	primary := c.Nodes[0]
	pgtest.OK(t, c.Nodes[1].Kill())
	execOn(t, primary, "ALTER SYSTEM SET max_wal_size = '16GB'", "ALTER SYSTEM SET checkpoint_timeout = '1d'", "SELECT pg_reload_conf()", "CHECKPOINT")
	start := flushLSN(t, primary)
	for flushLSN(t, primary) < start+size {
		execOn(t, primary, fmt.Sprintf(bulkInsert, 50_000))
	}
	execOn(t, primary, "CREATE TABLE last ()")
	if !queryOn[bool](t, primary, "SELECT redo_lsn <= $1::text::pg_lsn FROM pg_control_checkpoint()", start.String()) {
		t.Fatal("a checkpoint has shortened the recovery")
	}
	awaitLeaderKnows(t, c, primary)
	pgtest.OK(t, primary.Kill())
	return c
}

// awaitReturn waits until the node is the ready primary, and returns the notes that status has shown for it. From the first
// note about its WAL on, the leader must not advise a forced failover.
func awaitReturn(t *testing.T, c *companions.Cluster, n *companions.Node, since time.Time) (notes []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*harness.AwaitLimit)
	defer cancel()
	var advised string
	_, err := c.Await(ctx, n.Name+" is back", func(b *topology.Bulletin) bool {
		r := reportedIn(b, n)
		if strings.Contains(r.Reason, "MB of WAL") {
			if len(notes) == 0 || notes[len(notes)-1] != r.Reason {
				notes = append(notes, r.Reason)
			}
			if warnings := strings.Join(b.Warnings, "; "); strings.Contains(warnings, "--force") {
				advised = warnings
			}
		}
		return companions.NewPrimary("")(b) && b.Primary == n.Name && r.StartedAt.After(since)
	})
	pgtest.OK(t, err)
	if advised != "" {
		t.Errorf("while %s made progress, the leader warned: %s", n.Name, advised)
	}
	return notes
}

// timePlainStart returns how long pg_ctl start needs for a copy of a crashed server's data.
func timePlainStart(t *testing.T, n *companions.Node) time.Duration {
	t.Helper()
	dir := n.Dir + "-copy" // the cluster removes it too, and ends its server
	defer os.RemoveAll(dir)
	if out, err := exec.CommandContext(t.Context(), "cp", "-a", n.Dir, dir).CombinedOutput(); err != nil {
		t.Fatalf("cp: %v: %s", err, out)
	}
	pgtest.OK(t, exec.CommandContext(t.Context(), "sync", "-f", dir).Run()) // a recovery begins by flushing all files
	pgtest.OK(t, os.Remove(filepath.Join(dir, "postmaster.pid")))
	binaries, err := pgctl.FindBinaries()
	pgtest.OK(t, err)
	pgCtl := func(args ...string) {
		cmd, err := pgctl.Command(context.Background(), dir, binaries.Program("pg_ctl"), append(args, "--pgdata", dir, "--timeout", "900")...)
		pgtest.OK(t, err)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("pg_ctl %s: %v: %s", args[0], err, out)
		}
	}
	began := time.Now()
	pgCtl("start", "--log", filepath.Join(dir, "log.txt"), "--options", "-c listen_addresses= -c unix_socket_directories="+dir)
	took := time.Since(began)
	pgCtl("stop", "--mode", "immediate")
	return took
}

// The replica is off, so the election needs the crashed primary. Its companion must read all WAL since the last
// checkpoint, and the crash recovery must replay it. Both take longer than the budgets of an election.
func TestDrillACrashedPrimaryWithMuchWALComesBack(t *testing.T) {
	tier.Nightly(t)
	size := tier.Size[wal.LSN](100<<20, 4<<30)
	if !testing.Short() {
		t.Setenv("TMPDIR", os.TempDir()) // on a disk, not in memory: the data and its copy need 17 GB
	}
	c := crashWithWAL(t, size)
	primary := c.Nodes[0]
	plain := timePlainStart(t, primary)

	began := time.Now()
	pgtest.OK(t, primary.Start())
	notes := awaitReturn(t, c, primary, began)
	execOn(t, primary, "INSERT INTO last DEFAULT VALUES")
	t.Logf("FIGURES with %d MB of WAL since the checkpoint, the primary acknowledged a commit %v after the start of its companion; pg_ctl start needs %v",
		size>>20, time.Since(began).Round(100*time.Millisecond), plain.Round(100*time.Millisecond))
	shown := strings.Join(notes, "\n")
	if len(notes) > 0 {
		t.Logf("status has shown %d notes, from %q to %q", len(notes), notes[0], notes[len(notes)-1])
	}
	if !testing.Short() && !strings.Contains(shown, "its recovery has replayed") {
		t.Error("status has not shown how far the recovery was")
	}
}
