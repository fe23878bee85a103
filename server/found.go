package server

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/failover/consensus"
	"github.com/heliosdb/helios/internal/durable"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/config"
)

// errCalled means that a companion creates no cluster because an existing one has called it.
var errCalled = errors.New("an existing cluster has called this companion, which therefore creates no new one")

// isFounding reports whether this companion creates a new cluster now. If it neither does so nor can
// join one, the error says why.
func (s *Server) isFounding(ctx context.Context, answers []answer) (bool, error) {
	switch {
	case !s.log.Fresh():
		// The creation may have been interrupted. Only the leader can tell whether it is complete,
		// because only the leader has certainly applied the whole log.
		return len(s.cfg.Join) == 0 && s.conductor.isLeading() && s.log.State().Epoch == 0, nil
	case s.clusterID() != 0:
		return false, nil
	}
	var existing *answer
	older := false
	for _, a := range answers {
		switch {
		case a.Cluster == 0:
			older = older || a.isOlder()
		case existing != nil && existing.Cluster != a.Cluster:
			return false, fmt.Errorf("%s and %s belong to different clusters; check both with helios status, and stop the wrong one", existing.Self.Name, a.Self.Name)
		default:
			existing = &a
		}
	}
	switch {
	case existing != nil, older, len(s.cfg.Join) > 0:
		return false, nil
	case len(s.cfg.Peers) > 0:
		err := s.founding.step(s.describe(), answers)
		return err == nil, err
	}
	// An existing server is started or changed only after the whole time. A new one can be discarded,
	// so most of the time passes during initdb.
	listen := s.cfg.election
	if s.node.HasData() {
		listen = s.listenTime()
	}
	err := s.awaitCall(ctx, listen)
	return err == nil, err
}

// listenTime is how long a companion without peers and join waits for a call before it creates a
// cluster. It may be a member that has lost its disk. A leader calls its members several times in an
// election time, and a companion without a leader calls them at least every two.
func (s *Server) listenTime() time.Duration {
	if len(s.cfg.Peers) > 0 {
		return 0
	}
	return s.cfg.election * 5 / 2
}

// awaitCall waits until the companion has run for d. It returns errCalled if a cluster has called.
func (s *Server) awaitCall(ctx context.Context, d time.Duration) error {
	if err := wait.For(ctx, time.Until(s.founding.began.Add(d))); err != nil {
		return err
	}
	switch {
	case s.clusterID() != 0:
		return errCalled
	case s.founding.refused.Load() && len(s.cfg.Peers) == 0:
		return fmt.Errorf("%w, but with another token or none; start this one with the token_file of that cluster and with --peers", errCalled)
	}
	return nil
}

// foundCluster creates a new cluster with this node as its first primary. After an interruption,
// the next start of the companion continues the creation.
func (s *Server) foundCluster(ctx context.Context) error {
	// The log itself cannot tell whether the creation continues: a cluster may fill it during Found.
	continues, creates := s.conductor.isLeading(), !s.node.HasData()
	if (creates || needsNewPassword(s.cfg.dataDir)) && s.cfg.password != "" {
		if err := s.cfg.passwords.write(s.cfg.password); err != nil {
			return err
		}
	}
	first, err := s.node.Found(ctx)
	if err != nil {
		return fmt.Errorf("%s cannot be the first node of a cluster: %w", s.cfg.Self.Name, err)
	}
	if !continues {
		if err := s.bootstrap(ctx, creates); err != nil {
			return err
		}
	}
	if err := s.requirePassword(); err != nil {
		return err
	}
	for !s.conductor.isLeading() {
		if wait.For(ctx, 10*time.Millisecond); ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	for _, c := range []failover.Command{{Settings: &s.cfg.Settings}, {Join: &s.cfg.Self}, {Found: &first}} {
		if s.log.State().Epoch > 0 {
			return nil
		}
		c.At = time.Now()
		if err := s.log.Propose(ctx, c); err != nil {
			return fmt.Errorf("the new cluster cannot be written to the log: %w", err)
		}
	}
	s.logger.InfoContext(ctx, "created a new cluster", "primary", s.cfg.Self.Name, "system", first.SystemID)
	return nil
}

// bootstrap creates the log of a new cluster, unless an existing cluster has called meanwhile. The
// parameter created is true if Found has just created the server.
func (s *Server) bootstrap(ctx context.Context, created bool) error {
	err := s.awaitCall(ctx, s.listenTime())
	if err == nil {
		err = s.log.Bootstrap(ctx, s.cfg.Self)
	}
	if errors.Is(err, consensus.ErrExists) {
		err = errCalled
	}
	undo := s.unfound
	switch {
	case err == nil:
		return nil
	case created && errors.Is(err, errCalled):
		undo = s.discard
	}
	if failed := undo(ctx); failed != nil {
		return fmt.Errorf("%s; %w", err.Error(), failed) // no longer errCalled: the companion must end
	}
	return err
}

// unfound returns the node's server to the configuration that it had before Found, if the node
// supports that.
func (s *Server) unfound(ctx context.Context) error {
	if n, ok := s.node.(interface {
		Unfound(ctx context.Context) error
	}); ok {
		return n.Unfound(ctx)
	}
	return nil
}

// discard removes the server that Found has just created, and its password.
func (s *Server) discard(ctx context.Context) error {
	n, ok := s.node.(interface {
		Discard(ctx context.Context) error
	})
	if !ok {
		return nil
	}
	return errors.Join(n.Discard(ctx), os.RemoveAll(s.cfg.passwords.path))
}

// claimedFile is the file in the state directory that keeps a companion from starting.
const claimedFile = "claimed"

// yieldToClaim ends a cluster of one node when another cluster calls that node as its member. This
// happens if the first node of a cluster loses its disk, and starts before the others: it then
// creates a second cluster. The server is stopped but kept, because it may have acknowledged commits.
func (s *Server) yieldToClaim(ctx context.Context) error {
	r, ok := s.log.(raftNode)
	if !ok || s.cfg.stateDir == "" {
		return nil
	}
	select {
	case <-r.Claimed():
	case <-ctx.Done():
		return nil
	}
	if !s.isAlone() {
		s.logger.WarnContext(ctx, "another cluster has a member with the name and the address of this companion")
		return nil
	}
	err := durable.Replace(filepath.Join(s.cfg.stateDir, claimedFile), nil, 0o600)
	if n, ok := s.node.(interface {
		Halt(ctx context.Context) error
	}); ok {
		err = errors.Join(err, n.Halt(ctx))
	}
	return errors.Join(claimError(s.cfg.Self.Name, s.cfg.stateDir, s.cfg.dataDir), err)
}

// checkUnclaimed returns an error if [Server.yieldToClaim] has ended an earlier run.
func checkUnclaimed(cfg config.Config) error {
	if _, err := os.Stat(filepath.Join(cfg.State, claimedFile)); err == nil {
		return claimError(cfg.Name, cfg.State, cfg.PGData)
	}
	return nil
}

func claimError(name, stateDir, dataDir string) error {
	return fmt.Errorf("%[1]s has created a cluster of its own, but is a member of another one, so its PostgreSQL was stopped; "+
		"to return to the other cluster, move %[2]s and %[3]s away and start the companion again; "+
		"to keep the new cluster, run helios replicas remove %[1]s in the other one, and remove %[4]s",
		name, stateDir, dataDir, filepath.Join(stateDir, claimedFile))
}
