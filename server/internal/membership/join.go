package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/peer"
)

// join asks the leader for membership. If this companion knows no leader, it asks the companions that
// have answered its greeting.
func (k *Keeper) join(ctx context.Context, answers []Answer) error {
	ctx, cancel := context.WithTimeoutCause(ctx, 5*time.Second, errors.New("no companion has answered within 5 s"))
	defer cancel()
	if k.host.IsLeading() {
		_, err := k.HandleJoin(ctx, k.cfg.Self)
		return err
	}
	if name, addr := k.log.Leader(); name != "" && name != k.cfg.Self.Name {
		return k.joinAt(ctx, addr)
	}
	own := k.clusterID()
	var errs []error
	for _, a := range answers {
		err := a.Err
		inOwnCluster := a.Cluster != 0 && (own == 0 || a.Cluster == own)
		switch {
		case a.IsOlder() && !k.isAlone(), err == nil && inOwnCluster:
			if err = k.joinAt(ctx, a.Addr); err == nil {
				return nil
			}
		case err == nil:
			err = fmt.Errorf("companion %s is not a member of the cluster", a.Addr)
		}
		errs = append(errs, err)
	}
	return cmp.Or(errors.Join(errs...), errors.New("no leader is known yet"))
}

// joinAt asks one companion for membership, and then the leader that it names.
func (k *Keeper) joinAt(ctx context.Context, addr string) error {
	for range 3 {
		err := k.peers.Call(ctx, addr, peer.PathJoin, k.cfg.Self, &struct{}{})
		refusal, ok := errors.AsType[*api.Error](err)
		namesLeader := ok && refusal.Code == api.CodeNotLeader && refusal.Leader != ""
		if !namesLeader || refusal.Leader == addr {
			return err
		}
		addr = refusal.Leader
	}
	return errors.New("the leader has changed three times during the request")
}

// HandleJoin makes a companion a member, or records its new address.
func (k *Keeper) HandleJoin(ctx context.Context, m failover.Member) (*failover.State, error) {
	if !k.host.IsLeading() {
		return nil, k.host.NotLeader()
	}
	if k.log.State().Epoch == 0 { // another voter could take the leadership from the node that creates the cluster
		return nil, &api.Error{Code: api.CodeNotYet, Message: "the cluster is being created"}
	}
	hasAddresses := m.Companion != "" && (m.Witness || m.Postgres != "")
	if m.Name == "" || !hasAddresses {
		return nil, &api.Error{Code: api.CodeBadRequest, Message: "a member needs a name, the address of its companion and the address of its PostgreSQL"}
	}
	// Without this check, a companion that cannot be reached would hold the lock for a long time.
	if m.Name != k.cfg.Self.Name && !k.peers.AnswersAs(ctx, m, peer.OrderDial) {
		return nil, fmt.Errorf("%s does not answer at %s: it must be reachable there from all companions", m.Name, m.Companion)
	}
	if err := k.host.CheckNewcomer(ctx, m); err != nil {
		return nil, err
	}
	unlock, err := k.LockChanges(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if known, ok := k.log.State().Member(m.Name); ok && known.Companion != m.Companion {
		if err := k.checkMoved(ctx, known); err != nil {
			return nil, err
		}
	}
	if err := k.freeAddresses(ctx, m); err != nil {
		return nil, err
	}
	state := k.log.State()
	votes, demoted := getsVote(state, m), false
	for _, other := range state.Members {
		switch {
		case other.Name == m.Name:
			m.Maintenance, demoted = other.Maintenance, !votes && !other.NonVoter
		case shareAddress(other, m):
			return nil, &api.Error{Code: peer.CodeTaken, Message: fmt.Sprintf("member %s already uses an address of %s", other.Name, m.Name), Hint: "give every node its own addresses, or remove the old member: helios replicas remove " + other.Name}
		}
	}
	if demoted {
		if err := k.prepareDemotion(ctx, m.Name); err != nil {
			return nil, err
		}
	}
	add := k.log.AddVoter
	m.NonVoter = !votes
	if m.NonVoter {
		add = k.log.AddNonvoter
	}
	if err := add(ctx, m.Name, m.Companion); err != nil {
		return nil, fmt.Errorf("%s cannot be added to the Raft cluster: %w", m.Name, err)
	}
	if err := k.log.Propose(ctx, failover.Command{At: time.Now(), Join: &m}); err != nil {
		return nil, err
	}
	return k.log.State(), nil
}

// LockChanges waits until no other request changes the members or the settings. A change depends on
// the state that it has read. Without the lock, companions that join at the same time would all
// become voters.
func (k *Keeper) LockChanges(ctx context.Context) (unlock func(), err error) {
	select {
	case k.changing <- struct{}{}:
		return func() { <-k.changing }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("another change of the cluster is in progress: %w", context.Cause(ctx))
	}
}
