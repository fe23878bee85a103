package agent

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/debian"
	"github.com/heliosdb/helios/internal/companion/space"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/topology"
)

// A diskCondition describes the directories of a node.
type diskCondition struct {
	problems []topology.Problem
	unusable string // the problem of a directory that is missing or full; "" if there is none
	dataFull string // the problem of the data directory, if its disk is full

	saved []failover.Loss // see failover.Report.Saved

	sizeMB      uint64 // of the data directory's disk; 0 if it is not known
	usedPercent int
}

// measure records the size and the use of the data directory's disk.
func (d *diskCondition) measure(dataDir string) {
	if disk, err := space.Of(dataDir); err == nil && disk.Total > 0 {
		d.sizeMB, d.usedPercent = disk.Total/1e6, int(100*(1-float64(disk.Free)/float64(disk.Total)))
	}
}

// check adds the problem of a directory, and returns it if the directory is unusable.
func (d *diskCondition) check(what, dir string) string {
	problems, unusable := space.Check(what, dir)
	d.problems = append(d.problems, problems...)
	if !unusable {
		return ""
	}
	d.unusable = cmp.Or(d.unusable, problems[0].What)
	return problems[0].What
}

// checkLink checks the directory that a path in the data directory leads to, if it is on another disk.
func (d *diskCondition) checkLink(what, dataDir, name string) {
	path := filepath.Join(dataDir, name)
	var data, other syscall.Stat_t
	if syscall.Stat(dataDir, &data) == nil && syscall.Stat(path, &other) == nil && data.Dev == other.Dev {
		return
	}
	if target, err := os.Readlink(path); err == nil && filepath.IsAbs(target) {
		path = target
	}
	d.check(what, path)
}

// readDisks checks the state directory, the data directory, pg_wal and the tablespaces.
func readDisks(dataDir, stateDir string) diskCondition {
	var d diskCondition
	if exists(dataDir) { // it is missing before the first clone
		d.dataFull = d.check("the data directory", dataDir)
		d.measure(dataDir)
	}
	if hasData(dataDir) {
		d.checkLink("the WAL directory", dataDir, "pg_wal")
		links, _ := os.ReadDir(filepath.Join(dataDir, "pg_tblspc")) // PostgreSQL reports it if this is missing
		for _, link := range links {
			d.checkLink("tablespace "+link.Name(), dataDir, filepath.Join("pg_tblspc", link.Name()))
		}
		d.problems = append(d.problems, debian.Check(dataDir)...)
	}
	d.check("the companion's state directory", stateDir)
	return d
}

// watchDisks checks the directories of the node periodically, and rotates the server's log. It has its own goroutine,
// because a file system may hang.
func (ck *checks) watchDisks(ctx context.Context) {
	for warned := false; ; {
		err := ck.pg.RotateLog()
		if err != nil && !warned {
			ck.log.WarnContext(ctx, "could not rotate the log of PostgreSQL", "error", err)
		}
		warned = err != nil
		d := readDisks(ck.cfg.DataDir, ck.cfg.StateDir)
		for _, s := range ck.pg.DivergedWAL() {
			d.saved = append(d.saved, failover.Loss{
				Node: ck.cfg.Name, From: s.From, Bytes: s.Bytes, Dir: s.Dir, Commits: s.Commits, Unconfirmed: ck.gate.endedBy(s.From),
			})
		}
		ck.change(func(c *condition) bool {
			news := d.unusable != c.disks.unusable || !slices.Equal(d.problems, c.disks.problems) || !slices.Equal(d.saved, c.disks.saved)
			c.disks = d
			return news
		})
		if wait.For(ctx, wait.Next(checkupInterval)) != nil {
			return
		}
	}
}
