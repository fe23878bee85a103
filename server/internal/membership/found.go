package membership

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/failover/consensus"
	"github.com/heliosdb/helios/internal/wait"
)

// errCalled means that a companion creates no cluster because an existing one has called it.
var errCalled = errors.New("an existing cluster has called this companion, which therefore creates no new one")

// isFounding reports whether this companion creates a new cluster now. If it neither does so nor can
// join one, the error says why.
func (k *Keeper) isFounding(ctx context.Context, answers []Answer) (bool, error) {
	switch {
	case !k.log.Fresh():
		// The creation may have been interrupted. Only the leader can tell whether it is complete,
		// because only the leader has certainly applied the whole log.
		return len(k.cfg.Join) == 0 && k.host.IsLeading() && k.log.State().Epoch == 0, nil
	case k.clusterID() != 0:
		return false, nil
	}
	var existing *Answer
	older := false
	for _, a := range answers {
		switch {
		case a.Cluster == 0:
			older = older || a.IsOlder()
		case existing != nil && existing.Cluster != a.Cluster:
			return false, fmt.Errorf("%s and %s belong to different clusters; check both with helios status, and stop the wrong one", existing.Self.Name, a.Self.Name)
		default:
			existing = &a
		}
	}
	switch {
	case existing != nil, older, len(k.cfg.Join) > 0:
		return false, nil
	case len(k.cfg.Peers) > 0:
		err := k.founding.step(k.Describe(), answers)
		return err == nil, err
	}
	// An existing server is started or changed only after the whole time. A new one can be discarded,
	// so most of the time passes during initdb.
	listen := k.cfg.Election
	if k.node.HasData() {
		listen = k.listenTime()
	}
	err := k.awaitCall(ctx, listen)
	return err == nil, err
}

// listenTime is how long a companion without peers and join waits for a call before it creates a
// cluster. It may be a member that has lost its disk. A leader calls its members several times in an
// election time, and a companion without a leader calls them at least every two.
func (k *Keeper) listenTime() time.Duration {
	if len(k.cfg.Peers) > 0 {
		return 0
	}
	return k.cfg.Election * 5 / 2
}

// awaitCall waits until the companion has run for d. It returns errCalled if a cluster has called.
func (k *Keeper) awaitCall(ctx context.Context, d time.Duration) error {
	if err := wait.For(ctx, time.Until(k.founding.began.Add(d))); err != nil {
		return err
	}
	switch {
	case k.clusterID() != 0:
		return errCalled
	case k.founding.refused.Load() && len(k.cfg.Peers) == 0:
		return fmt.Errorf("%w, but with another token or none; start this one with the token_file of that cluster and with --peers", errCalled)
	}
	return nil
}

// foundCluster creates a new cluster with this node as its first primary. After an interruption,
// the next start of the companion continues the creation.
func (k *Keeper) foundCluster(ctx context.Context) error {
	// The log itself cannot tell whether the creation continues: a cluster may fill it during Found.
	continues, creates := k.host.IsLeading(), !k.node.HasData()
	if (creates || NeedsNewPassword(k.cfg.DataDir)) && k.cfg.Password != "" {
		if err := k.cfg.Passwords.Write(k.cfg.Password); err != nil {
			return err
		}
	}
	first, err := k.node.Found(ctx)
	if err != nil {
		return fmt.Errorf("%s cannot be the first node of a cluster: %w", k.cfg.Self.Name, err)
	}
	if !continues {
		if err := k.bootstrap(ctx, creates); err != nil {
			return err
		}
	}
	if err := k.requirePassword(); err != nil {
		return err
	}
	for !k.host.IsLeading() {
		if wait.For(ctx, 10*time.Millisecond); ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	for _, c := range []failover.Command{{Settings: &k.cfg.Settings}, {Join: &k.cfg.Self}, {Found: &first}} {
		if k.log.State().Epoch > 0 {
			return nil
		}
		c.At = time.Now()
		if err := k.log.Propose(ctx, c); err != nil {
			return fmt.Errorf("the new cluster cannot be written to the log: %w", err)
		}
	}
	k.logger.InfoContext(ctx, "created a new cluster", "primary", k.cfg.Self.Name, "system", first.SystemID)
	return nil
}

// bootstrap creates the log of a new cluster, unless an existing cluster has called meanwhile. The
// parameter created is true if Found has just created the server.
func (k *Keeper) bootstrap(ctx context.Context, created bool) error {
	err := k.awaitCall(ctx, k.listenTime())
	if err == nil {
		err = k.log.Bootstrap(ctx, k.cfg.Self)
	}
	if errors.Is(err, consensus.ErrExists) {
		err = errCalled
	}
	undo := k.node.Unfound
	switch {
	case err == nil:
		return nil
	case created && errors.Is(err, errCalled):
		undo = k.discard
	}
	if failed := undo(ctx); failed != nil {
		return fmt.Errorf("%s; %w", err.Error(), failed) // no longer errCalled: the companion must end
	}
	return err
}

// discard removes the server that Found has just created, and its password.
func (k *Keeper) discard(ctx context.Context) error {
	return errors.Join(k.node.Discard(ctx), k.cfg.Passwords.Remove())
}
