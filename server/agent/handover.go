package agent

import (
	"context"
	"fmt"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/wal"
)

// closeArchive records how far the stopped server has archived, before it becomes a standby.
func (cp *copier) closeArchive(ctx context.Context) {
	if err := cp.archive.Demote(); err != nil {
		cp.log.WarnContext(ctx, "could not check the WAL archive", "error", err)
	}
}

// saveUnarchived saves the WAL that a former primary has not archived, as far as it is part of the cluster's
// history. Data that is kept whole needs no copy, and the WAL after the fork is saved by the rewind.
func (cp *copier) saveUnarchived(ctx context.Context, opt pgctl.RejoinOptions) error {
	if cp.cfg.isReplica() || !opt.DropOld || !hasData(cp.cfg.DataDir) || cp.pg.Data().IsBroken() {
		return nil
	}
	c, err := cp.pg.ControlData(ctx)
	if err == nil {
		fork, _ := pgctl.LocalData{Position: wal.Position{Timeline: c.Reached()}}.Fork(opt.Target, opt.History)
		err = cp.archive.Save(ctx, fork)
	}
	if err != nil {
		return fmt.Errorf("agent: the WAL that is not archived cannot be saved, so the server stays stopped; make room in %s: %w", cp.pg.WAL().ArchiveDir(), err)
	}
	return nil
}
