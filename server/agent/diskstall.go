package agent

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/durable"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/internal/diskwatch"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// diskStalled is the problem of a primary whose commits wait for its disk.
var diskStalled = topology.Problem{
	Code: topology.ProblemDiskStalled, What: "commits wait for its disk, and the WAL stands still",
	Fix: "check the disk, for example with dmesg and iostat; helios failover replaces the primary at once",
}

// watchDiskStall observes whether the disks of the node hang, until ctx ends.
func (ck *checks) watchDiskStall(ctx context.Context) {
	watch := diskwatch.New(ck.cfg.DataDir, ck.cfg.StateDir)
	var testing sync.WaitGroup
	defer testing.Wait()
	testing.Go(func() { watch.Run(ctx) })
	for wait.For(ctx, wait.Next(checkupInterval)) == nil {
		found, before := ck.observeDisks(ctx, watch), ck.latest().diskStall
		ck.change(func(c *condition) bool {
			c.diskStall = found
			return found != before
		})
		switch {
		case found.CommitsWait && !before.CommitsWait:
			ck.log.WarnContext(ctx, "commits wait for the disk, and the WAL stands still")
		case before.CommitsWait && !found.CommitsWait:
			ck.log.InfoContext(ctx, "commits no longer wait for the disk")
		}
	}
}

func (ck *checks) observeDisks(ctx context.Context, watch *diskwatch.Watch) diskwatch.Condition {
	node := ck.host.current()
	switch {
	case node.process.known && !node.facts.Recovery:
		flushed := wal.Position{Timeline: node.facts.Timeline, LSN: max(node.facts.LSN, ck.relay.Replicator().Position().LSN)}
		return watch.Primary(ck.clock(), flushed, func() diskwatch.Wait { return ck.readWait(ctx) })
	case node.process.known && node.assignment.TestDisk:
		return watch.Standby(ck.clock())
	}
	return watch.Rest()
}

// readWait returns what the sessions of the primary wait for. If the server does not tell, they may wait for anything.
func (ck *checks) readWait(ctx context.Context) (found diskwatch.Wait) {
	ctx, cancel := context.WithTimeoutCause(ctx, ck.cfg.HealthTimeout, errSilent)
	defer cancel()
	err := ck.probeConn.do(ctx, func(conn *pgx.Conn) (err error) {
		found, err = diskwatch.ReadWait(ctx, conn)
		return err
	})
	if err != nil {
		return diskwatch.MayWait
	}
	return found
}

// readFiles calls read, and reports whether it has ended. A primary that has served waits for that only for a part of its
// lease, and not at all while an earlier call hangs. Otherwise a short stall of its disk would make it silent, and cause a
// failover. Even a read from the cache can wait for the disk, to record the time of the access (touch_atime in Linux).
func (a *Agent) readFiles(calls *durable.Calls, read func()) bool {
	node, limit := a.current(), a.lease.length()/4
	if !node.standing.served || node.facts.Recovery || limit == 0 {
		read()
		return true
	}
	if calls.Waiting() >= limit {
		return false
	}
	ended := make(chan error, 1)
	a.background.Go(func() { ended <- calls.Do(func() error { read(); return nil }) })
	select {
	case <-ended:
		return true
	case <-time.After(limit):
		return false
	}
}

// checkDisks returns an error if calls of the agent wait for a disk that hangs. Further ones would only pile up.
func (a *Agent) checkDisks() error {
	if max(a.files.reportReads.Waiting(), a.files.markReads.Waiting()) >= diskwatch.ShortestStall {
		return fmt.Errorf("agent: the disk of %s hangs", a.cfg.DataDir)
	}
	return a.promises.checkDisk()
}

// stopBesideHungDisk calls stopIsolated at once if a disk of the node hangs. The step that would do so may be waiting for
// that disk.
func (a *Agent) stopBesideHungDisk(ctx context.Context) {
	if !a.checks.latest().diskStall.CommitsWait && a.checkDisks() == nil {
		return
	}
	if err := a.stopIsolated(ctx); err != nil {
		a.log.ErrorContext(ctx, "could not stop the hung PostgreSQL", "error", err)
	}
}
