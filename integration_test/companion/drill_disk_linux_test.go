package companion_test

import (
	"cmp"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/doctor"
	"github.com/heliosdb/helios/topology"
)

var (
	drillRounds = flag.Int("drill-rounds", 1, "how often the drills with a disk repeat each fault")
	drillSlow   = flag.Duration("drill-slow", time.Minute, "how long TestDrillOfASlowDisk lasts")
)

// A diskDrill is a cluster with writers, some of whose nodes have all their files on a disk that can hang.
type diskDrill struct {
	*companions.Cluster
	t       *testing.T
	fault   *loopDisk // the file system that is frozen
	writers *ledgerWriters
}

// A diskFault is a way in which a disk hangs.
type diskFault string

const (
	frozenFiles diskFault = "frozen file system" // calls that change a file wait
	hungDevice  diskFault = "hung device"        // calls wait when the kernel needs a write of the device
)

// startDiskDrill starts three nodes. The named ones share the disk, and n1 is the primary.
func startDiskDrill(t *testing.T, fault diskFault, onDisk []string, flags ...string) *diskDrill {
	t.Helper()
	d := &diskDrill{t: t, fault: newLoopDisk(t, "")}
	disk := d.fault
	if fault == hungDevice {
		disk = newLoopDisk(t, d.fault.dir)
	}
	logs := map[string]io.Writer{}
	for _, node := range onDisk {
		logs[node] = logFileOf(t, node, filepath.Join(disk.dir, node+".log"))
	}
	d.Cluster = startCompanions(t, companions.Options{
		Nodes: 3, Flags: flags,
		Place: func(n *companions.Node) error {
			if slices.Contains(onDisk, n.Name) {
				n.Dir, n.State = filepath.Join(disk.dir, n.Name), filepath.Join(disk.dir, n.Name+".state")
			}
			return nil
		},
		Output: func(node string) io.Writer { return cmp.Or(logs[node], harness.Output(t, node)) },
	})
	d.writers = startPacedWriters(t, d.Cluster, writerCount, 20*time.Millisecond)
	if slices.Contains(flags, semisyncFlag) {
		awaitBothReplicasCount(t, d.Cluster)
	}
	d.writers.tolerant = true // a write may wait longer than its deadline
	return d
}

// logFileOf opens a file for the output of a companion, and logs its content at the end of the test.
func logFileOf(t *testing.T, node, path string) io.Writer {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_RDWR, 0o600)
	pgtest.OK(t, err)
	t.Cleanup(func() {
		_, _ = io.Copy(harness.Output(t, node), io.NewSectionReader(file, 0, 1<<20)) // it is only for a diagnosis
		file.Close()
	})
	return file
}

// awaitDiagnosis waits until status, doctor, the metrics and the health check show that commits of n1 wait for its disk.
func (d *diskDrill) awaitDiagnosis(o onlooker) {
	d.t.Helper()
	if f := o.await("commits wait for its disk", topology.ProblemDiskStalled); f.Level != doctor.LevelOutage {
		d.t.Errorf("the finding has the level %s, want an outage", f.Level)
	}
	awaitHealthRoute(d.t, d.Node("n1"), "/primary", http.StatusServiceUnavailable, "")
}

// wantNoFailover waits for further writes, and checks that the first primary has lost none of them.
func (d *diskDrill) wantNoFailover() {
	d.t.Helper()
	d.writers.await(20)
	d.writers.audit(0)
	history, err := operator(d.t, d.Node("n2")).History(pgtest.Context(d.t), 0)
	pgtest.OK(d.t, err)
	if len(history.Transitions) > 1 {
		d.t.Errorf("there was a failover: %+v", history.Transitions)
	}
}

// stallInEachRound stalls the disk for a time, and then waits until commits succeed again.
func (d *diskDrill) stallInEachRound(stall time.Duration) {
	d.t.Helper()
	for range *drillRounds {
		d.fault.freeze()
		d.last(stall)
		d.fault.thaw()
		d.writers.await(20)
	}
}

// last lets a fault last.
func (d *diskDrill) last(fault time.Duration) { pgtest.OK(d.t, wait.For(d.t.Context(), fault)) }

// The disk of the primary hangs, with the files and the log of its companion. The settings are those of a new cluster.
func TestDrillOfADiskThatHangs(t *testing.T) {
	tier.Nightly(t)
	for _, mode := range []string{"async", "semisync"} {
		for _, fault := range []diskFault{frozenFiles, hungDevice} {
			for round := range *drillRounds {
				t.Run(fmt.Sprintf("%s/%s/%d", mode, fault, round+1), func(t *testing.T) { drillHang(t, mode, fault) })
			}
		}
	}
}

func drillHang(t *testing.T, mode string, fault diskFault) {
	d := startDiskDrill(t, fault, []string{"n1"}, "--replication_mode="+mode)
	old, o := d.Node("n1"), newOnlooker(t, d.Node("n2"))
	reader := connectTo(t, old)
	defer reader.Close(t.Context())
	d.fault.freeze()
	frozen := time.Now()
	d.awaitDiagnosis(o)
	shown := time.Since(frozen)
	awaitBulletin(t, d.Cluster, "the primary is replaced", companions.NewPrimary(old.Name))
	replaced := time.Since(frozen)
	if replaced < 29*time.Second {
		t.Errorf("the primary was replaced after %v, before max_disk_stall", replaced)
	}
	d.writers.await(20)
	harness.Await(t, "the old primary to answer no more reads", func() bool {
		return reader.Ping(harness.Within(t, 5*time.Second)) != nil
	})
	t.Logf("FIGURES shown after %v, replaced after %v", shown.Round(100*time.Millisecond), replaced.Round(100*time.Millisecond))
	d.fault.thaw()
	d.writers.audit(0) // also in async: the replicas have had much time to receive the last commit
}

// Stalls that are shorter than max_disk_stall end without a failover.
func TestDrillOfShortStalls(t *testing.T) {
	tier.Nightly(t)
	for _, fault := range []diskFault{frozenFiles, hungDevice} {
		t.Run(string(fault), func(t *testing.T) {
			d := startDiskDrill(t, fault, []string{"n1"}, semisyncFlag)
			d.stallInEachRound(15 * time.Second)
			d.wantNoFailover()
		})
	}
}

// All nodes have one disk, which hangs for much longer than max_disk_stall.
func TestDrillOfAStallThatAllNodesShare(t *testing.T) {
	tier.Nightly(t)
	for _, fault := range []diskFault{frozenFiles, hungDevice} {
		t.Run(string(fault), func(t *testing.T) {
			d := startDiskDrill(t, fault, []string{"n1", "n2", "n3"}, semisyncFlag, "--max_disk_stall=5s")
			d.stallInEachRound(25 * time.Second)
			d.wantNoFailover()
		})
	}
}

// The device of the primary works for only a moment in every few seconds, while a bulk write and a checkpoint load it.
func TestDrillOfASlowDisk(t *testing.T) {
	tier.Nightly(t)
	d := startDiskDrill(t, hungDevice, []string{"n1"}, semisyncFlag)
	execOn(t, d.Node("n1"), "CREATE TABLE bulk (filler text)")
	stop := inBackgroundOn(t, d.Node("n1"), fmt.Sprintf(bulkInsert, 20000), "CHECKPOINT")
	acks := d.writers.ledger.Acks()
	for end := time.Now().Add(*drillSlow); time.Now().Before(end); {
		evictFiles(t, d.Node("n1").State)
		d.fault.freeze()
		d.last(8 * time.Second)
		d.fault.thaw()
	}
	t.Logf("FIGURES %d commits in %v", d.writers.ledger.Acks()-acks, *drillSlow)
	stop()
	d.wantNoFailover()
}

// evictFiles removes the files below dir from the page cache, as a bulk write does on a machine with little memory.
func evictFiles(t *testing.T, dir string) {
	t.Helper()
	pgtest.OK(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return nil // the companion has removed it
		}
		if f, err := os.Open(path); err == nil {
			defer f.Close()
			return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
		}
		return nil
	}))
}

// The primary has no work, or its commits wait for replicas. Its disk is frozen, and that is no reason for a failover.
func TestDrillOfAFrozenDiskThatNoCommitWaitsFor(t *testing.T) {
	tier.Nightly(t)
	d := startDiskDrill(t, frozenFiles, []string{"n1"}, semisyncFlag, "--max_disk_stall=5s")
	d.writers.stopWriters()
	execOn(t, d.Node("n1"), "ALTER SYSTEM SET autovacuum = off", "SELECT pg_reload_conf()")
	d.fault.freeze()
	d.last(20 * time.Second)
	d.fault.thaw()

	first, second := stallReceiver(t, d.Node("n2")), stallReceiver(t, d.Node("n3"))
	stop := inBackgroundOn(t, d.Node("n1"), "INSERT INTO ledger VALUES (-1); DELETE FROM ledger WHERE id = -1")
	harness.Await(t, "the commit to wait for a replica", func() bool {
		return queryOn[bool](t, d.Node("n1"), "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
	})
	d.fault.freeze()
	d.last(9 * time.Second) // the companions end a frozen walreceiver after ten
	b := awaitBulletin(t, d.Cluster, "there is a primary", companions.NewPrimary(""))
	d.fault.thaw()
	first()
	second()
	stop()
	if n := reportedIn(b, d.Node("n1")); b.Epoch != 1 || strings.Contains(n.Reason, "disk") {
		t.Errorf("the cluster is in epoch %d, and n1 reports %q; want epoch 1, and nothing about its disk", b.Epoch, n.Reason)
	}
}
