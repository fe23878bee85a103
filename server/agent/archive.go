package agent

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/internal/walarchive"
	"github.com/heliosdb/helios/topology"
)

// newArchiveKeeper returns the keeper of the WAL archive.
func (a *Agent) newArchiveKeeper() *walarchive.Keeper {
	return walarchive.New(walarchive.Config{
		Name: a.cfg.Name, StateDir: a.cfg.StateDir, Server: a.pg, Log: a.log,
		Node: a.archiveNode, Bulletin: a.cfg.Bulletin, Connect: a.connectMember,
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
	return walarchive.Node{
		Up:        running && a.process.known && a.state == failover.ServerUp && a.otherCluster(f.SystemID) == "",
		StartedAt: f.StartedAt, SystemID: f.SystemID, Timeline: f.Timeline, Standby: f.Recovery,
		Serving: as.Phase == failover.PhaseReady && as.Primary.Name == a.cfg.Name && as.Timeline == f.Timeline,
		Planned: len(history) > 0 && history[len(history)-1].Planned,
	}
}

// connectMember opens an SQL connection to the server of a member.
func (a *Agent) connectMember(ctx context.Context, name string) (*pgx.Conn, error) {
	m, ok := a.cfg.State().Member(name)
	if !ok {
		return nil, fmt.Errorf("agent: there is no member %s", name)
	}
	cfg, err := a.cfg.PeerConn(m, false)
	if err != nil {
		return nil, err
	}
	return connectSQL(ctx, cfg)
}

// closeArchive records how far the stopped server has archived, before it becomes a standby.
func (a *Agent) closeArchive(ctx context.Context) {
	if err := a.archive.Demote(); err != nil {
		a.log.WarnContext(ctx, "could not check the WAL archive", "error", err)
	}
}

// successorArchives reports whether the next primary archives the WAL that this one leaves. It does
// not if its archive_mode is off, or if its companion or the leader is of an older release.
func (a *Agent) successorArchives() bool {
	if a.cfg.State == nil || a.cfg.Bulletin == nil {
		return false
	}
	s := a.cfg.State()
	next := s.Primary
	if s.Switchover != nil {
		next = s.Switchover.To
	}
	return slices.ContainsFunc(a.cfg.Bulletin().Nodes, func(n topology.Reported) bool {
		return n.Name == next && n.Archive.Enabled() && n.Archive.Complete.Timeline != 0
	})
}
