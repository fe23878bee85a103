package agent

import (
	"context"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/internal/walarchive"
)

// newArchiveKeeper returns the keeper of the WAL archive.
func (a *Agent) newArchiveKeeper() *walarchive.Keeper {
	return walarchive.New(walarchive.Config{
		Name: a.cfg.Name, StateDir: a.cfg.StateDir, Server: a.pg, Log: a.log,
		Node: a.archiveNode, Bulletin: a.cfg.Bulletin, Connect: a.cfg.connectMember,
	})
}

// keepArchive keeps the WAL archive complete until ctx ends.
func (a *Agent) keepArchive(ctx context.Context) {
	if a.cfg.State != nil && a.cfg.Bulletin != nil {
		a.archive.Run(ctx)
	}
}

// archiveNode describes the server for the keeper of the archive.
func (a *Agent) archiveNode() walarchive.Node {
	history, running := a.cfg.State().History, a.pg.Running()
	a.mu.Lock()
	defer a.mu.Unlock()
	f, as := a.facts, a.assignment
	up := running && a.process.known && a.state == failover.ServerUp
	return walarchive.Node{
		Up:        up && a.cfg.otherCluster(f.SystemID) == "",
		StartedAt: f.StartedAt, SystemID: f.SystemID, Timeline: f.Timeline, Standby: f.Recovery,
		Serving: as.Phase == failover.PhaseReady && as.Primary.Name == a.cfg.Name && as.Timeline == f.Timeline,
		Planned: len(history) > 0 && history[len(history)-1].Planned,
	}
}
