package companion_test

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestTheDoctorFindsFullDisksOfAllNodes(t *testing.T) {
	tier.Nightly(t)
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
	o := newOnlooker(t, c.Node("n2"))
	if f := o.await("n1: the disk of the data directory", "disk_space"); !strings.Contains(f.Fix, "enlarge") {
		t.Errorf("the remedy is %q, want to make space", f.Fix)
	}
	pgtest.OK(t, os.Remove(filepath.Join(data, "ballast")))
	o.await("", "")
}

// The primary's disk is full, so it crashes and cannot start. Another node is promoted. After space
// was freed, the old primary becomes a replica.
func TestAPrimaryWithAFullDiskIsReplaced(t *testing.T) {
	tier.Nightly(t)
	disk := smallDisk(t)
	c := startCompanions(t, companions.Options{Nodes: 3, Place: func(n *companions.Node) error {
		if n.Name == "n1" {
			n.Dir, n.State = filepath.Join(disk, "n1"), filepath.Join(disk, "n1.state")
		}
		return nil
	}})
	k := startLedgerWriters(t, c, writerCount)
	k.tolerant = true // writes fail when the table cannot grow
	ballast := filepath.Join(disk, "ballast")
	failOverOnce(t, c, k, nodeFault{
		inject: func(n *companions.Node) error {
			pgtest.OK(t, fillDisk(ballast))
			useUpWAL(t, n)
			return nil
		},
		repair: func(*companions.Node) error { return os.Remove(ballast) },
	})
	k.audit(inFlight(writerCount))
}

// smallDisk returns the directory of a file system of 256 MB.
func smallDisk(t *testing.T) string {
	t.Helper()
	disk, err := pgctl.MakeTempDir("helios-disk-")
	pgtest.OK(t, err)
	t.Cleanup(func() { pgtest.OK(t, os.Remove(disk)) })
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=256m,mode=777"); err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatal("a small file system cannot be mounted:", err)
		}
		t.Skip("a small file system cannot be mounted, root is needed:", err)
	}
	t.Cleanup(func() { pgtest.OK(t, syscall.Unmount(disk, syscall.MNT_DETACH)) })
	return disk
}

// fillDisk writes a file until the disk is full.
func fillDisk(path string) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer f.Close()
	for block := make([]byte, 1<<20); err == nil; {
		_, err = f.Write(block)
	}
	if errors.Is(err, syscall.ENOSPC) {
		return nil
	}
	return err
}

// useUpWAL makes a server begin new WAL segments until the disk is full.
func useUpWAL(t *testing.T, n *companions.Node) {
	t.Helper()
	conn := connectTo(t, n)
	defer conn.Close(context.Background())
	for range 100 {
		if _, err := conn.Exec(pgtest.Context(t), "SELECT pg_switch_wal() FROM pg_logical_emit_message(false, 'helios', '')"); err != nil {
			t.Log("the disk is full:", err)
			return
		}
	}
	t.Fatal("the disk is not full after 100 WAL segments")
}
