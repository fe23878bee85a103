package agent

import (
	"context"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/internal/diskwatch"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// diskStalled is the problem of a primary whose commits wait for its disk.
var diskStalled = topology.Problem{
	Code: topology.ProblemDiskStalled, What: "commits wait for its disk, and the WAL stands still",
	Fix: "check the disk, for example with dmesg and iostat; if it is the primary, helios failover on another node replaces it at once",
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
