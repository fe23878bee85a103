package server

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
)

// maxVoters is the largest number of voting companions. Each further voter slows down
// every commit of the log, and five already tolerate the failure of two.
const maxVoters = 5

// otherVoters returns the voting members except the one with the given name.
func otherVoters(s *failover.State, name string) []failover.Member {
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
	return !m.NonVoter && ((ok && !known.NonVoter) || len(otherVoters(s, m.Name)) < maxVoters)
}

// settleVote returns when this member votes as its configuration says, or when ctx ends. The vote is
// not a condition of membership, because a leader of an earlier release does not change it.
func (s *Server) settleVote(ctx context.Context) error {
	failures, said := 0, ""
	for wait.For(ctx, wait.Backoff{First: 200 * time.Millisecond, Longest: 15 * time.Second}.After(min(failures, 10))) == nil {
		if name, _ := s.log.Leader(); name == "" {
			continue
		}
		if s.voteIsSettled() {
			return nil
		}
		err := s.askForVote(ctx)
		if failures++; errors.Is(err, &api.Error{Code: api.CodeNotLeader}) {
			failures = 0 // ask the next leader before the leadership comes back
		}
		if err != nil && failures > 2 && err.Error() != said && ctx.Err() == nil {
			said = err.Error()
			s.logger.WarnContext(ctx, "the vote of this member is not as configured yet", "nonvoter", s.cfg.Self.NonVoter, "error", err)
		}
	}
	return context.Cause(ctx)
}

// voteIsSettled reports whether the log shows the vote that this member is to have.
func (s *Server) voteIsSettled() bool {
	state := s.log.State()
	known, ok := state.Member(s.cfg.Self.Name)
	if raft, has := s.log.(interface{ Servers() []consensus.Server }); has { // unlike the state, this is never an old entry
		ok = ok && slices.ContainsFunc(raft.Servers(), func(v consensus.Server) bool { return v.Name == known.Name && v.Voter != known.NonVoter })
	}
	return ok && known.NonVoter != getsVote(state, s.cfg.Self)
}

func (s *Server) askForVote(ctx context.Context) error {
	if err := s.join(ctx, nil); err != nil || s.voteIsSettled() {
		return err
	}
	return errors.New("the leader has not changed it; upgrade the leader's companion")
}

// prepareDemotion returns nil if the voter with the given name can give up its vote now.
func (s *Server) prepareDemotion(ctx context.Context, name string) error {
	voters, answering := otherVoters(s.log.State(), name), 0
	for _, m := range voters {
		if m.Name == s.cfg.Self.Name || s.answersAs(ctx, m, orderDial) {
			answering++
		}
	}
	if answering <= len(voters)/2 {
		return refused("start or add other voters, or remove nonvoter from the configuration of "+name,
			"%s keeps its vote: %d of the %d other voters answer, which is no majority", name, answering, len(voters))
	}
	if name != s.cfg.Self.Name {
		return nil
	}
	if err := s.log.Transfer(ctx, ""); err != nil {
		return fmt.Errorf("%s leads the cluster, and no other companion can take over the leadership: %w", name, err)
	}
	return &api.Error{Code: api.CodeNotLeader, Message: "the leadership is moving to another companion"}
}
