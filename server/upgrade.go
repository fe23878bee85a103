package server

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/debian"
	"github.com/heliosdb/helios/internal/companion/restorecmd"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/peer"
	"github.com/heliosdb/helios/topology"
)

const (
	// pathCheckUpgrade asks a companion whether its node can change to another major version.
	pathCheckUpgrade = "/peer/upgrade/check"
	// pathFormerData asks a companion whether its node has the data from before the upgrade.
	pathFormerData = "/peer/upgrade/former"
)

type (
	// An upgradeCall has only a version. Each node finds the programs by its own configuration.
	upgradeCall struct{ To int }
	// An upgradeAnswer describes a node that can be upgraded.
	upgradeAnswer struct {
		From         int
		Programs     string // directory of the new version's programs, for operators
		PgBackRest   bool   // the node uses an archive of pgBackRest
		OtherArchive bool   // the node uses another archive
	}
)

// pgBackRestCommand matches a command that runs pgBackRest and nothing else. That program keeps the WAL of each system apart.
var pgBackRestCommand = regexp.MustCompile("^ *([\\w./+-]*/)?pgbackrest [^;&|<>`(\n]*$")

// handleCheckUpgrade checks this companion's node.
func (s *Server) handleCheckUpgrade(ctx context.Context, in upgradeCall) (a upgradeAnswer, err error) {
	var archive []string // the commands stay here, because they may contain passwords
	a.From, a.Programs, archive, err = s.node.CheckUpgrade(ctx, in.To)
	if errors.Is(err, errNoData) {
		return a, refused("", "%s has no data", s.cfg.Self.Name)
	}
	if err != nil {
		return a, refused("", "%s", strings.TrimPrefix(strings.Join(strings.Fields(err.Error()), " "), "pgctl: "+s.cfg.Self.Name+": "))
	}
	for _, command := range archive {
		known := pgBackRestCommand.MatchString(restorecmd.Unwrap(command))
		a.PgBackRest, a.OtherArchive = a.PgBackRest || known, a.OtherArchive || !known
	}
	return a, nil
}

// handleFormerData answers for this companion's node. It refuses if the node could not start with that data.
func (s *Server) handleFormerData(context.Context, empty) (bool, error) {
	if err := s.node.CheckFormerData(); err != nil {
		return false, refused("repair or install what is missing; a node whose old data is moved away is cloned", "%s: %s", s.cfg.Self.Name, strings.Join(strings.Fields(err.Error()), " "))
	}
	return s.node.HasFormerData(), nil
}

// upgrade carries out an order of a major upgrade. It returns when the log has the next stage. The engine
// and the agents do the rest, so it does not depend on this leader.
func (s *Server) upgrade(ctx context.Context, o api.Order) error {
	c, _, err := s.planUpgrade(ctx, o)
	if err != nil || c.Upgrade == nil {
		return err
	}
	if c.Upgrade.Stage == failover.UpgradeConverting {
		// A checkpoint now leaves little for the shutdown to write.
		state := s.log.State()
		primary, _ := state.Member(state.Primary)
		if err := s.peers.CallMember(ctx, primary, peer.PathPrepare, epochCall{c.Epoch}, &empty{}); err != nil {
			return refused("", "%s cannot be stopped for the upgrade: %v", primary.Name, err)
		}
	}
	return s.propose(ctx, c)
}

// planUpgrade returns the command for an order, and its steps for operators. The command is empty if the
// order has been carried out before.
func (s *Server) planUpgrade(ctx context.Context, o api.Order) (c failover.Command, steps []string, err error) {
	state := s.log.State()
	u, step := state.Upgrade, failover.UpgradeStep{}
	switch {
	case o.Upgrade != nil && o.Upgrade.To == u.To && (u.Open() || u.Stage == failover.UpgradeFinished):
		return c, nil, nil
	case o.RollBackUpgrade != nil && u.Stage == failover.UpgradeRolledBack, o.FinishUpgrade && u.Stage == failover.UpgradeFinished:
		return c, nil, nil
	case o.Upgrade != nil:
		step, steps, err = s.planBeginning(ctx, state, *o.Upgrade)
	case u.Stage == failover.UpgradeFinished:
		err = refused("restore a backup", "the upgrade to PostgreSQL %d is finished, and the old data is deleted", u.To)
	case !u.Open():
		err = refused("helios upgrade start begins one", "no major upgrade is under way")
	case o.FinishUpgrade:
		step, steps, err = s.planFinish(ctx, state)
	default:
		step, steps, err = s.planRollback(ctx, state, o)
	}
	if err != nil {
		return c, nil, err
	}
	c = failover.Command{At: time.Now(), Upgrade: &step}
	if o.Upgrade != nil {
		c.Epoch = state.Epoch // the checks are about this primary
	}
	return c, steps, refusalOf(state, c)
}

// refusalOf returns the error with which the log would refuse c.
func refusalOf(state *failover.State, c failover.Command) error {
	if _, err := state.Apply(c); err != nil {
		return refusedByLog(err)
	}
	return nil
}

// planBeginning checks all nodes for an upgrade.
func (s *Server) planBeginning(ctx context.Context, state *failover.State, o api.Upgrade) (failover.UpgradeStep, []string, error) {
	step := failover.UpgradeStep{Stage: failover.UpgradeConverting, From: 1, To: o.To}
	if err := refusalOf(state, failover.Command{Upgrade: &step}); err != nil { // before the slow checks
		return step, nil, err
	}
	if state.Paused {
		return step, nil, refused("run helios resume", "the cluster is paused")
	}
	if lacking := s.awaitReplicas(ctx, state, len(state.Members)); len(lacking) > 0 {
		return step, nil, refused("repair or remove them first; helios status shows why", "an upgrade needs all replicas, and these do not follow the primary: %s", strings.Join(lacking, ", "))
	}
	if err := s.requireFormat(ctx, failover.FormatOperations, "helios upgrade"); err != nil {
		return step, nil, err
	}
	answers, err := s.checkUpgrade(ctx, state, o.To)
	if err != nil {
		return step, nil, err
	}
	own := answers[state.Primary]
	step.From = own.From
	steps := []string{
		fmt.Sprintf("stop the primary %s: writes wait, the replicas serve reads", state.Primary),
		fmt.Sprintf("copy its data from PostgreSQL %d to %d with pg_upgrade in %s", own.From, o.To, own.Programs),
		"stop the replicas, and keep the old data of all nodes",
		fmt.Sprintf("start %s with PostgreSQL %d", state.Primary, o.To),
	}
	for _, m := range state.Members {
		a, ok := answers[m.Name]
		if a.OtherArchive && !o.SeparateArchive {
			return step, nil, refused("let the commands use a directory for each version, as in /archive/$(cat PG_VERSION)/%f, and give --separate_archive",
				"%s uses a WAL archive, in which the files of the new version would collide with those of the old one", m.Name)
		}
		if ok && m.Name != state.Primary {
			steps = append(steps, fmt.Sprintf("clone %s with the programs in %s", m.Name, a.Programs))
		}
	}
	b, _ := s.board.peek()
	if i := slices.IndexFunc(b.Nodes, func(n topology.Reported) bool { return n.Name == state.Primary }); i >= 0 {
		steps = append(steps, loseSlots(b.Nodes[i].BoundSlots)...)
	}
	if own.PgBackRest {
		steps = append(steps, "leave to you: pgbackrest stanza-upgrade, and a full backup; no WAL is archived before")
	}
	return step, steps, nil
}

// checkUpgrade asks all nodes with data at once, and returns their answers by name.
func (s *Server) checkUpgrade(ctx context.Context, state *failover.State, to int) (map[string]upgradeAnswer, error) {
	all := askNodes(state.Members, func(m failover.Member) (a upgradeAnswer, err error) {
		err = s.peers.CallMember(ctx, m, pathCheckUpgrade, upgradeCall{To: to}, &a)
		return a, err
	})
	var problems []string
	answers := map[string]upgradeAnswer{}
	for _, a := range all {
		answers[a.node] = a.out
		if refusal, ok := errors.AsType[*api.Error](a.err); ok {
			problems = append(problems, a.node+": "+refusal.Message)
		} else if a.err != nil {
			problems = append(problems, a.node+": "+a.err.Error())
		}
	}
	if slices.Sort(problems); len(problems) > 0 {
		return nil, refused("nothing was changed; docs/cluster/upgrade.md lists the checks", "%s", strings.Join(problems, "; "))
	}
	return answers, nil
}

// awaitReplicas waits until enough replicas follow the primary, or all of them, because a new leader has no
// reports at first. If they do not, it returns the other ones.
func (s *Server) awaitReplicas(ctx context.Context, state *failover.State, enough int) []string {
	ctx, cancel := context.WithTimeout(ctx, silentAfter)
	defer cancel()
	for {
		following, lacking := s.replicasFollowing(state)
		if len(following) >= enough {
			return nil
		}
		if len(lacking) == 0 || wait.For(ctx, 50*time.Millisecond) != nil {
			return lacking
		}
	}
}

// replicasFollowing returns the replicas that stream, and the other ones.
func (s *Server) replicasFollowing(state *failover.State) (following, lacking []string) {
	b, _ := s.board.peek()
	for _, m := range state.Members {
		switch {
		case m.Witness || m.Name == state.Primary:
		case slices.ContainsFunc(b.Nodes, func(n topology.Reported) bool { return n.Name == m.Name && n.Streaming && n.Age < silentAfter }):
			following = append(following, m.Name)
		default:
			lacking = append(lacking, m.Name)
		}
	}
	return following, lacking
}

func (s *Server) planFinish(ctx context.Context, state *failover.State) (failover.UpgradeStep, []string, error) {
	step, u := failover.UpgradeStep{Stage: failover.UpgradeFinished}, state.Upgrade
	if u.Offline() || state.Phase != failover.PhaseReady {
		return step, nil, refused("helios upgrade status shows its progress", "no primary of PostgreSQL %d is ready", u.To)
	}
	if len(s.awaitReplicas(ctx, state, 1)) > 0 {
		return step, nil, refused("wait until a replica is cloned", "%s would have the only copy of the data", state.Primary)
	}
	steps := []string{fmt.Sprintf("delete the data of PostgreSQL %d on all nodes: no rollback is possible afterwards", u.From)}
	b, _ := s.board.peek()
	for _, n := range b.Nodes {
		for _, p := range n.Problems {
			if p.Code == debian.ProblemCode {
				steps = append(steps, fmt.Sprintf("leave to you: %s: %s (%s)", n.Name, p.What, p.Fix))
			}
		}
	}
	return step, steps, nil
}

func (s *Server) planRollback(ctx context.Context, state *failover.State, o api.Order) (failover.UpgradeStep, []string, error) {
	u := state.Upgrade
	step := failover.UpgradeStep{Stage: failover.UpgradeRolledBack, AcceptLoss: o.RollBackUpgrade.AcceptLoss, Reason: strings.TrimSuffix("ordered by "+o.By, " by ")}
	loss := fmt.Sprintf("lose nothing: PostgreSQL %d has taken no writes", u.To)
	if u.Stage == failover.UpgradeTrial {
		writes := fmt.Sprintf("all writes to PostgreSQL %d since %s, also acknowledged commits", u.To, u.Since.UTC().Format(time.RFC3339))
		if loss = "lose " + writes; !step.AcceptLoss {
			return step, nil, refused("save what you need first; helios upgrade rollback --accept_loss goes back all the same", "a rollback loses %s", writes)
		}
	}
	if u.Stage != failover.UpgradeConverting {
		if err := s.checkFormerData(ctx, state); err != nil {
			return step, nil, err
		}
	}
	return step, []string{fmt.Sprintf("put the data of PostgreSQL %d back on all nodes", u.From), loss, fmt.Sprintf("start %s as the primary", u.Node)}, nil
}

// checkFormerData returns an error unless a node that can be elected has the data from before the upgrade, and no node has
// such data that it cannot use. A companion that does not know the question is assumed to have it.
func (s *Server) checkFormerData(ctx context.Context, state *failover.State) error {
	found := state.Upgrade.Stage != failover.UpgradeTrial // before, a replica may still have it in its data directory
	for _, a := range askNodes(state.Members, func(m failover.Member) (bool, error) {
		return callNode(ctx, s, peer.CallBudget, m.Name, pathFormerData, empty{}, s.handleFormerData)
	}) {
		if errors.Is(a.err, &api.Error{Code: api.CodeRefused}) {
			return a.err
		}
		m, _ := state.Member(a.node)
		has := a.out || errors.Is(a.err, &api.Error{Code: peer.CodeOlder})
		found = found || (has && !m.NoCandidate)
	}
	if !found {
		return refused("start the companion of a node that has it; if it is deleted, run helios upgrade finish, or restore a backup",
			"no node that answers and can be elected has the data of PostgreSQL %d", state.Upgrade.From)
	}
	return nil
}

// upgradeHasEffect reports whether the log shows the effect of an order of an upgrade.
func upgradeHasEffect(before, now failover.Upgrade, o api.Order) bool {
	switch {
	case o.Upgrade != nil:
		return now != before || (now.To == o.Upgrade.To && now.Stage != failover.UpgradeRolledBack)
	case o.FinishUpgrade:
		return now.Stage == failover.UpgradeFinished
	default:
		return now.Stage == failover.UpgradeRolledBack
	}
}
