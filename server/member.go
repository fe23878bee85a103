package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/api"
)

// becomeMember makes this companion a member of a cluster. This is the one in the companion's log,
// that of the companions in Config.Join or Config.Peers, one that calls the companion, or a new one.
// If the node has no data, becomeMember then copies that of the primary.
func (s *Server) becomeMember(ctx context.Context) error {
	if err := s.enter(ctx); err != nil {
		return err
	}
	s.logger.InfoContext(ctx, "this companion is a member of the cluster", "name", s.cfg.Self.Name)
	s.founding.forget()
	s.admit(ctx)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return s.stayMember(ctx) })
	group.Go(func() error { return s.settleVote(ctx) })
	group.Go(func() error { return s.moveServer(ctx) })
	for ctx.Err() == nil { // the data may be removed at any time
		s.cloneData(ctx)
		wait.For(ctx, time.Second)
	}
	return group.Wait()
}

// enter returns when the log contains a first primary, and this companion with its present
// configuration.
func (s *Server) enter(ctx context.Context) error {
	said := "" // the last error that was logged
	for !s.isMember() {
		_, changed := s.log.Watch()
		answers := s.greetAll(ctx)
		founds, err := s.isFounding(ctx, answers)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case founds && s.cfg.Self.NonVoter:
			return errors.New("nonvoter: the node that creates a cluster must vote; give join to enter a cluster that exists, or set nonvoter when others have joined")
		case founds:
			if err = s.foundCluster(ctx); err != nil && !errors.Is(err, errCalled) {
				return err
			}
		case err == nil && !s.isMember():
			if err = checkJoinable(s.cfg.dataDir, s.cfg.stateDir); err != nil {
				return err
			}
			if err = s.join(ctx, answers); errors.Is(err, &api.Error{Code: codeTaken}) {
				return err
			}
		}
		if err != nil && err.Error() != said {
			said = err.Error()
			s.logger.InfoContext(ctx, "this companion is not a member of the cluster yet", "error", err)
		}
		select {
		case <-changed:
		case <-time.After(200 * time.Millisecond):
		case <-ctx.Done():
		}
	}
	return nil
}

// stayMember corrects the log whenever it has another configuration of this member, until ctx ends.
// One check at the start is not enough, because the companion then applies old entries again.
func (s *Server) stayMember(ctx context.Context) error {
	for {
		state, changed := s.log.Watch()
		if m, ok := state.Member(s.cfg.Self.Name); ok && !sameMember(m, s.cfg.Self) {
			if err := s.enter(ctx); err != nil {
				return err
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// isMember reports whether the log contains a first primary, and this companion with its present
// configuration.
func (s *Server) isMember() bool {
	state := s.log.State()
	m, ok := state.Member(s.cfg.Self.Name)
	return ok && sameMember(m, s.cfg.Self) && state.Epoch > 0
}

// maxClonePause is the longest time between two attempts to copy the primary's data. Each attempt
// costs the primary connections, and perhaps a base backup.
const maxClonePause = 15 * time.Second

// cloneData copies the primary's data to a node that has none.
func (s *Server) cloneData(ctx context.Context) {
	failures := 0
	for ctx.Err() == nil && !s.node.HasData() {
		state, changed := s.log.Watch()
		primary, ok := state.Member(state.Primary)
		if state.Phase != failover.PhaseReady || !ok || primary.Name == s.cfg.Self.Name {
			select {
			case <-changed:
			case <-ctx.Done():
			}
			continue
		}
		s.logger.InfoContext(ctx, "copying the data directory from the primary", "primary", primary.Name)
		err := s.learnPassword(ctx, primary)
		if err == nil {
			err = s.node.CloneFrom(ctx, primary)
		}
		if err != nil && ctx.Err() == nil {
			s.logger.WarnContext(ctx, "copying the data directory failed, and will be repeated", "primary", primary.Name, "error", err)
			wait.For(ctx, wait.Backoff{First: time.Second, Longest: maxClonePause}.After(failures))
			failures++
		}
	}
}

// sameMember reports whether the log contains the present configuration of a member. Maintenance is
// not compared, because operators change it at run time. For NonVoter, see settleVote.
func sameMember(known, configured failover.Member) bool {
	configured.NonVoter, configured.Maintenance = known.NonVoter, known.Maintenance
	return known == configured
}

// join asks the leader for membership. If this companion knows no leader, it asks the companions that
// have answered its greeting.
func (s *Server) join(ctx context.Context, answers []answer) error {
	ctx, cancel := context.WithTimeoutCause(ctx, 5*time.Second, errors.New("no companion has answered within 5 s"))
	defer cancel()
	if s.conductor.isLeading() {
		_, err := s.handleJoin(ctx, s.cfg.Self)
		return err
	}
	if name, addr := s.log.Leader(); name != "" && name != s.cfg.Self.Name {
		return s.joinAt(ctx, addr)
	}
	own := s.clusterID()
	var errs []error
	for _, a := range answers {
		err := a.err
		switch {
		case a.isOlder() && !s.isAlone(), err == nil && a.Cluster != 0 && (own == 0 || a.Cluster == own):
			if err = s.joinAt(ctx, a.addr); err == nil {
				return nil
			}
		case err == nil:
			err = fmt.Errorf("companion %s is not a member of the cluster", a.addr)
		}
		errs = append(errs, err)
	}
	return cmp.Or(errors.Join(errs...), errors.New("no leader is known yet"))
}

// joinAt asks one companion for membership, and then the leader that it names.
func (s *Server) joinAt(ctx context.Context, addr string) error {
	for range 3 {
		err := s.peers.call(ctx, addr, pathJoin, s.cfg.Self, &failover.State{})
		refusal, ok := errors.AsType[*api.Error](err)
		if !ok || refusal.Code != api.CodeNotLeader || refusal.Leader == "" || refusal.Leader == addr {
			return err
		}
		addr = refusal.Leader
	}
	return errors.New("the leader has changed three times during the request")
}

// handleJoin makes a companion a member, or records its new address.
func (s *Server) handleJoin(ctx context.Context, m failover.Member) (*failover.State, error) {
	if !s.conductor.isLeading() {
		return nil, s.conductor.notLeader()
	}
	if s.log.State().Epoch == 0 { // another voter could take the leadership from the node that creates the cluster
		return nil, &api.Error{Code: api.CodeNotYet, Message: "the cluster is being created"}
	}
	if m.Name == "" || m.Companion == "" || (!m.Witness && m.Postgres == "") {
		return nil, &api.Error{Code: api.CodeBadRequest, Message: "a member needs a name, the address of its companion and the address of its PostgreSQL"}
	}
	// Without this check, a companion that cannot be reached would hold the lock for a long time.
	if m.Name != s.cfg.Self.Name && !s.answersAs(ctx, m, orderDial) {
		return nil, fmt.Errorf("%s does not answer at %s: it must be reachable there from all companions", m.Name, m.Companion)
	}
	if err := s.configurer.checkNewcomer(ctx, m); err != nil {
		return nil, err
	}
	unlock, err := s.lockChanges(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if err := s.freeAddresses(ctx, m); err != nil {
		return nil, err
	}
	state := s.log.State()
	votes, demoted := getsVote(state, m), false
	for _, other := range state.Members {
		switch {
		case other.Name == m.Name:
			m.Maintenance, demoted = other.Maintenance, !votes && !other.NonVoter
			if other.Companion != m.Companion && s.answersAs(ctx, other, dialBudget) {
				return nil, &api.Error{Code: codeTaken, Message: fmt.Sprintf("another companion with the name %s is running at %s", other.Name, other.Companion), Hint: "give every companion a different --name"}
			}
		case shareAddress(other, m):
			return nil, &api.Error{Code: codeTaken, Message: fmt.Sprintf("member %s already uses an address of %s", other.Name, m.Name), Hint: "give every node its own addresses, or remove the old member: helios replicas remove " + other.Name}
		}
	}
	if demoted {
		if err := s.prepareDemotion(ctx, m.Name); err != nil {
			return nil, err
		}
	}
	add := s.log.AddVoter
	m.NonVoter = !votes
	if m.NonVoter {
		add = s.log.AddNonvoter
	}
	if err := add(ctx, m.Name, m.Companion); err != nil {
		return nil, fmt.Errorf("%s cannot be added to the Raft cluster: %w", m.Name, err)
	}
	if err := s.log.Propose(ctx, failover.Command{At: time.Now(), Join: &m}); err != nil {
		return nil, err
	}
	return s.log.State(), nil
}

// lockChanges waits until no other request changes the members or the settings. A change depends on
// the state that it has read. Without the lock, companions that join at the same time would all
// become voters.
func (s *Server) lockChanges(ctx context.Context) (unlock func(), err error) {
	select {
	case s.changing <- struct{}{}:
		return func() { <-s.changing }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("another change of the cluster is in progress: %w", context.Cause(ctx))
	}
}

// answersAs reports whether the companion of m answers at the address in m within the time budget.
func (s *Server) answersAs(ctx context.Context, m failover.Member, budget time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, budget)
	defer cancel()
	as := failover.Assignment{Node: m.Name} // m ignores an assignment without a term; any other node refuses this one
	return s.peers.callMember(ctx, m, pathAssign, as, &empty{}) == nil
}
