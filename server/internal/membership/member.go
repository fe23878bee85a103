package membership

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/peer"
)

// Run makes this companion a member of a cluster. This is the one in the companion's log,
// that of the companions in Config.Join or Config.Peers, one that calls the companion, or a new one.
// If the node has no data, Run then copies that of the primary.
func (k *Keeper) Run(ctx context.Context) error {
	if err := k.enter(ctx); err != nil {
		return err
	}
	k.logger.InfoContext(ctx, "this companion is a member of the cluster", "name", k.cfg.Self.Name)
	k.founding.forget()
	waited := k.admit(ctx)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return k.stayMember(ctx) })
	group.Go(func() error { return k.settleVote(ctx) })
	group.Go(func() error {
		k.node.Move(ctx)
		return nil
	})
	if waited {
		group.Go(func() error {
			k.awaitPassword(ctx)
			return nil
		})
	}
	for ctx.Err() == nil { // the data may be removed at any time
		k.cloneData(ctx)
		wait.For(ctx, time.Second)
	}
	return group.Wait()
}

// enter returns when the log contains a first primary, and this companion with its present
// configuration.
func (k *Keeper) enter(ctx context.Context) error {
	said := "" // the last error that was logged
	for !k.isMember() {
		_, changed := k.log.Watch()
		answers := k.greetAll(ctx)
		founds, err := k.isFounding(ctx, answers)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case founds && k.cfg.Self.NonVoter:
			return errors.New("nonvoter: the node that creates a cluster must vote; give join to enter a cluster that exists, or set nonvoter when others have joined")
		case founds:
			if err = k.foundCluster(ctx); err != nil && !errors.Is(err, errCalled) {
				return err
			}
		case err == nil && !k.isMember():
			if err = CheckJoinable(k.cfg.DataDir, k.cfg.StateDir); err != nil {
				return err
			}
			if err = k.join(ctx, answers); errors.Is(err, &api.Error{Code: peer.CodeTaken}) {
				return err
			}
		}
		if err != nil && err.Error() != said {
			said = err.Error()
			k.logger.InfoContext(ctx, "this companion waits until the cluster confirms its membership", "error", err)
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
func (k *Keeper) stayMember(ctx context.Context) error {
	for {
		state, changed := k.log.Watch()
		if m, ok := state.Member(k.cfg.Self.Name); ok && !sameMember(m, k.cfg.Self) {
			if err := k.enter(ctx); err != nil {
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
func (k *Keeper) isMember() bool {
	state := k.log.State()
	m, ok := state.Member(k.cfg.Self.Name)
	return ok && sameMember(m, k.cfg.Self) && state.Epoch > 0
}

// maxClonePause is the longest time between two attempts to copy the primary's data. Each attempt
// costs the primary connections, and perhaps a base backup.
const maxClonePause = 15 * time.Second

// cloneData copies the primary's data to a node that has none.
func (k *Keeper) cloneData(ctx context.Context) {
	failures := 0
	for ctx.Err() == nil && !k.node.HasData() {
		state, changed := k.log.Watch()
		primary, ok := state.Member(state.Primary)
		if state.Phase != failover.PhaseReady || !ok || primary.Name == k.cfg.Self.Name {
			select {
			case <-changed:
			case <-ctx.Done():
			}
			continue
		}
		k.logger.InfoContext(ctx, "copying the data directory from the primary", "primary", primary.Name)
		err := k.learnPassword(ctx, primary)
		if err == nil {
			err = k.node.CloneFrom(ctx, primary)
		}
		if err != nil && ctx.Err() == nil {
			k.logger.WarnContext(ctx, "copying the data directory failed, and will be repeated", "primary", primary.Name, "error", err)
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
