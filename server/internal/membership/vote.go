package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/failover/consensus"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/peer"
)

// MaxVoters is the largest number of voting companions. Each further voter slows down
// every commit of the log, and five already tolerate the failure of two.
const MaxVoters = 5

// OtherVoters returns the voting members except the one with the given name.
func OtherVoters(s *failover.State, name string) []failover.Member {
	var voters []failover.Member
	for _, m := range s.Members {
		if m.Name != name && !m.NonVoter {
			voters = append(voters, m)
		}
	}
	return voters
}

// getsVote reports whether a companion that asks to be the member m votes afterwards.
func getsVote(s *failover.State, m failover.Member) bool {
	known, ok := s.Member(m.Name)
	votesAlready := ok && !known.NonVoter
	return !m.NonVoter && (votesAlready || len(OtherVoters(s, m.Name)) < MaxVoters)
}

// settleVote returns when this member votes as its configuration says, or when ctx ends. The vote is
// not a condition of membership, because a leader of an earlier release does not change it.
func (k *Keeper) settleVote(ctx context.Context) error {
	failures, said := 0, ""
	for wait.For(ctx, wait.Backoff{First: 200 * time.Millisecond, Longest: 15 * time.Second}.After(min(failures, 10))) == nil {
		if name, _ := k.log.Leader(); name == "" {
			continue
		}
		if k.voteIsSettled() {
			return nil
		}
		err := k.askForVote(ctx)
		if failures++; errors.Is(err, &api.Error{Code: api.CodeNotLeader}) {
			failures = 0 // ask the next leader before the leadership comes back
		}
		isNewError := err != nil && err.Error() != said
		if isNewError && failures > 2 && ctx.Err() == nil {
			said = err.Error()
			k.logger.WarnContext(ctx, "the vote of this member is not as configured yet", "nonvoter", k.cfg.Self.NonVoter, "error", err)
		}
	}
	return context.Cause(ctx)
}

// voteIsSettled reports whether the log shows the vote that this member is to have.
func (k *Keeper) voteIsSettled() bool {
	state := k.log.State()
	known, ok := state.Member(k.cfg.Self.Name)
	if k.raft != nil { // unlike the state, this is never an old entry
		ok = ok && slices.ContainsFunc(k.raft.Servers(), func(v consensus.Server) bool { return v.Name == known.Name && v.Voter != known.NonVoter })
	}
	return ok && known.NonVoter != getsVote(state, k.cfg.Self)
}

func (k *Keeper) askForVote(ctx context.Context) error {
	if err := k.join(ctx, nil); err != nil || k.voteIsSettled() {
		return err
	}
	return errors.New("the leader has not changed it; upgrade the leader's companion")
}

// prepareDemotion returns nil if the voter with the given name can give up its vote now.
func (k *Keeper) prepareDemotion(ctx context.Context, name string) error {
	voters, answering := OtherVoters(k.log.State(), name), 0
	for _, m := range voters {
		if m.Name == k.cfg.Self.Name || k.peers.AnswersAs(ctx, m, peer.OrderDial) {
			answering++
		}
	}
	if answering <= len(voters)/2 {
		return &api.Error{
			Code:    api.CodeRefused,
			Message: fmt.Sprintf("%s keeps its vote: %d of the %d other voters answer, which is no majority", name, answering, len(voters)),
			Hint:    "start or add other voters, or remove nonvoter from the configuration of " + name,
		}
	}
	if name != k.cfg.Self.Name {
		return nil
	}
	if err := k.log.Transfer(ctx, ""); err != nil {
		return fmt.Errorf("%s leads the cluster, and no other companion can take over the leadership: %w", name, err)
	}
	return &api.Error{Code: api.CodeNotLeader, Message: "the leadership is moving to another companion"}
}
