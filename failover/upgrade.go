package failover

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/heliosdb/helios/wal"
)

// An UpgradeStage is how far a major upgrade has come.
type UpgradeStage string

const (
	// UpgradeConverting means that the primary is stopped, and pg_upgrade makes a copy of its data. The
	// replicas serve reads.
	UpgradeConverting UpgradeStage = "converting"
	// UpgradeSwitching means that the replicas stop and move their data aside. The upgraded server waits
	// for all of them, so that no server of the old version runs when it takes writes.
	UpgradeSwitching UpgradeStage = "switching"
	// UpgradeTrial means that the cluster runs the new version. The nodes keep their old data.
	UpgradeTrial UpgradeStage = "trial"
	// UpgradeFinished means that the nodes delete their old data.
	UpgradeFinished UpgradeStage = "finished"
	// UpgradeRolledBack means that the nodes put their old data back.
	UpgradeRolledBack UpgradeStage = "rolled_back"
)

// An Upgrade is the last change of the cluster to another major version of PostgreSQL. The zero Upgrade
// means none.
type Upgrade struct {
	Stage UpgradeStage `json:"stage"`
	Epoch Epoch        `json:"epoch"` // in which Stage began
	Since time.Time    `json:"since"` // when Stage began, by the leader's clock
	From  int          `json:"from"`  // major version
	To    int          `json:"to"`    // major version
	Node  string       `json:"node"`  // the last primary of the old version, which runs pg_upgrade

	OldSystemID uint64 `json:"old_system_id,string"`
	NewSystemID uint64 `json:"new_system_id,string"` // 0 until the stage UpgradeTrial
	Reason      string `json:"reason,omitempty"`     // why it was rolled back
}

// Open reports whether the upgrade has begun, and is neither finished nor rolled back.
func (u Upgrade) Open() bool { return u.Offline() || u.Stage == UpgradeTrial }

// Offline reports whether no server may start, because the data is being exchanged.
func (u Upgrade) Offline() bool { return u.Stage == UpgradeConverting || u.Stage == UpgradeSwitching }

// Retired returns the system identifier of the data that the cluster has given up; 0 if there is none.
func (u Upgrade) Retired() uint64 {
	switch u.Stage {
	case UpgradeTrial, UpgradeFinished:
		return u.OldSystemID
	case UpgradeRolledBack:
		return u.NewSystemID
	case UpgradeConverting, UpgradeSwitching:
	}
	return 0
}

// An UpgradeStep moves an upgrade to its next stage. UpgradeConverting begins one.
type UpgradeStep struct {
	Stage UpgradeStage `json:"stage"`

	From int `json:"from,omitempty"` // UpgradeConverting: the major versions
	To   int `json:"to,omitempty"`

	SystemID uint64       `json:"system_id,omitempty"` // UpgradeTrial: of the upgraded data
	Timeline wal.Timeline `json:"timeline,omitempty"`

	Reason     string `json:"reason,omitempty"`      // UpgradeRolledBack: for operators
	AcceptLoss bool   `json:"accept_loss,omitempty"` // UpgradeRolledBack: the writes to the new version may be lost
}

// An UpgradeReport says that a node has done its part in a stage of an upgrade, or has failed to.
type UpgradeReport struct {
	Stage UpgradeStage `json:"stage"`
	Epoch Epoch        `json:"epoch"` // as in the Upgrade
	Err   string       `json:"error,omitempty"`
}

// Covers reports whether r is about the present stage of u.
func (r UpgradeReport) Covers(u Upgrade) bool { return r.Stage == u.Stage && r.Epoch == u.Epoch }

// A Lineage contains the fields of a [State] that describe the WAL of one system identifier. pg_upgrade
// begins at timeline 1 again, so the timelines of two systems cannot be compared.
type Lineage struct {
	Origin    wal.Timeline `json:"origin"`
	Timeline  wal.Timeline `json:"timeline"`
	SwitchLSN wal.LSN      `json:"switch_lsn"`
	SyncSet   SyncSet      `json:"sync_set"`
	History   []Transition `json:"history"`
}

// Transitions returns the last changes of the primary, newest last. Unlike History, it includes those
// of other major versions.
func (s *State) Transitions() []Transition {
	all := slices.Concat(s.Earlier, s.History)
	if s.Former != nil {
		all = append(all, s.Former.History...)
	}
	return lastTransitions(all)
}

func lastTransitions(all []Transition) []Transition {
	slices.SortFunc(all, func(a, b Transition) int { return cmp.Compare(a.Epoch, b.Epoch) })
	return all[max(0, len(all)-HistoryLimit):]
}

// stepUpgrade applies a step.
func (s *State) stepUpgrade(at time.Time, step UpgradeStep) error {
	var err error
	switch now := s.Upgrade.Stage; {
	case step.Stage == UpgradeConverting:
		err = s.beginUpgrade(at, step)
	case step.Stage == UpgradeSwitching && now == UpgradeConverting:
	case step.Stage == UpgradeTrial && now == UpgradeSwitching:
		err = s.switchSystem(step)
	case step.Stage == UpgradeFinished && now == UpgradeTrial && s.Phase == PhaseReady:
		s.Earlier, s.Former = lastTransitions(slices.Concat(s.Earlier, s.Former.History)), nil
	case step.Stage == UpgradeRolledBack && s.Upgrade.Open():
		err = s.rollBack(at, step)
	default:
		err = fmt.Errorf("an upgrade cannot go from the stage %q to %q while epoch %d is %s", now, step.Stage, s.Epoch, s.Phase)
	}
	s.Upgrade.Stage, s.Upgrade.Epoch, s.Upgrade.Since = step.Stage, s.Epoch, at
	return err
}

func (s *State) beginUpgrade(at time.Time, step UpgradeStep) error {
	switch {
	case s.Upgrade.Open():
		return fmt.Errorf("the upgrade to PostgreSQL %d is neither finished nor rolled back", s.Upgrade.To)
	case s.Phase != PhaseReady:
		return errors.New("there is no primary to upgrade")
	case s.Switchover != nil:
		return errors.New("a switchover is under way")
	case s.Restart.Running():
		return errors.New("a restart is under way")
	case step.From <= 0 || step.To <= step.From:
		return fmt.Errorf("PostgreSQL %d cannot be upgraded to %d", step.From, step.To)
	}
	err := s.fence(at, Fence{Epoch: s.Epoch + 1, Reason: fmt.Sprintf("upgrade from PostgreSQL %d to %d", step.From, step.To)})
	s.last().Planned, s.last().Upgrade = true, true
	s.Upgrade = Upgrade{From: step.From, To: step.To, Node: s.Primary, OldSystemID: s.SystemID}
	return err
}

// switchSystem elects the upgraded server as the first primary of its system.
func (s *State) switchSystem(step UpgradeStep) error {
	if step.SystemID == 0 || step.SystemID == s.SystemID || step.Timeline == 0 {
		return errors.New("the upgraded data needs a new system identifier and a timeline")
	}
	first := *s.last()
	first.To, first.Lossless = s.Primary, true
	s.Former = &Lineage{Origin: s.Origin, Timeline: s.Timeline, SwitchLSN: s.SwitchLSN, SyncSet: s.SyncSet, History: s.History[:len(s.History)-1]}
	s.setLineage(step.SystemID, Lineage{Origin: step.Timeline, Timeline: step.Timeline, History: []Transition{first}})
	s.Phase, s.Upgrade.NewSystemID = PhaseElected, step.SystemID
	return nil
}

func (s *State) setLineage(system uint64, l Lineage) {
	s.SystemID, s.Origin, s.Timeline, s.SwitchLSN, s.Until = system, l.Origin, l.Timeline, l.SwitchLSN, wal.Position{}
	s.SyncSet, s.History = l.SyncSet, slices.Clone(l.History)
	s.resetWatermark(true)
}

// rollBack returns to the old system, and begins an epoch in which its last primary is elected again.
func (s *State) rollBack(at time.Time, step UpgradeStep) error {
	u := s.Upgrade
	trial := u.Stage == UpgradeTrial
	if trial && !step.AcceptLoss {
		return fmt.Errorf("a rollback loses all writes to PostgreSQL %d, since %s", u.To, u.Since.UTC().Format(time.RFC3339))
	}
	s.Upgrade.Stage, s.Upgrade.Reason = UpgradeRolledBack, step.Reason
	if err := s.fence(at, Fence{Epoch: s.Epoch + 1, Reason: fmt.Sprintf("rollback to PostgreSQL %d: %s", u.From, step.Reason)}); err != nil || !trial {
		return err
	}
	fence := *s.last()
	s.Earlier = lastTransitions(slices.Concat(s.Earlier, s.History[:len(s.History)-1]))
	s.setLineage(u.OldSystemID, *s.Former)
	s.addTransition(fence)
	s.Primary, s.Former = u.Node, nil
	// A member that was removed meanwhile may have had the only other copy of a commit. Keeping K with
	// fewer members would let an election miss that commit.
	for _, name := range s.SyncSet.Members {
		if m, ok := s.Member(name); !ok || m.Witness {
			s.SyncSet = s.SyncSet.without(name)
		}
	}
	return nil
}

// dropsServerOf reports whether c removes a member, or makes it a witness.
func (c Command) dropsServerOf(node string) bool {
	becomesWitness := c.Join != nil && c.Join.Name == node && c.Join.Witness
	return c.Leave == node || becomesWitness
}

// checkUpgrade returns an error if an open upgrade rules out c.
func (s *State) checkUpgrade(c Command) error {
	switch u := s.Upgrade; {
	case u.Offline() && (c.Fence != nil || c.Elect != nil):
		return fmt.Errorf("the upgrade to PostgreSQL %d is under way; helios upgrade rollback ends it", u.To)
	case u.Open() && c.dropsServerOf(u.Node):
		return fmt.Errorf("%s is needed for a rollback of the upgrade; finish the upgrade or roll it back first", u.Node)
	}
	return nil
}

// conductUpgrade takes the next step of an upgrade in a fenced epoch. It returns false if the epoch is
// not one of an upgrade, so that an ordinary election is due.
func (e *Engine) conductUpgrade() bool {
	s, u := e.state, e.state.Upgrade
	if u.Epoch != s.Epoch || (!u.Offline() && u.Stage != UpgradeRolledBack) {
		return false
	}
	own := e.peer(u.Node)
	step := func(step UpgradeStep) { e.propose(Command{Epoch: s.Epoch, Upgrade: &step}) }
	if u.Stage == UpgradeConverting && own.Upgrade.Covers(u) && own.Upgrade.Err != "" {
		step(UpgradeStep{Stage: UpgradeRolledBack, Reason: own.Upgrade.Err})
		return true
	}
	switch {
	case !e.upgradeStageDone():
	case u.Stage == UpgradeConverting:
		step(UpgradeStep{Stage: UpgradeSwitching})
	case u.Stage == UpgradeSwitching:
		step(UpgradeStep{Stage: UpgradeTrial, SystemID: own.SystemID, Timeline: own.Timeline})
	case e.reached(e.lease.until): // the primary of the new version may be cut off, and still confirm commits
		e.propose(Command{Elect: &Elect{Epoch: s.Epoch, Node: u.Node, Reason: "it has all commits of that version"}})
	}
	return true
}

// upgradeStageDone reports whether all nodes that the next stage depends on have done their part. It warns
// of a node that cannot.
func (e *Engine) upgradeStageDone() bool {
	u, done := e.state.Upgrade, true
	for _, m := range e.postgresMembers() {
		p, heard := e.peer(m.Name), e.heardRecently(m.Name)
		switch needed := m.Name == u.Node || u.Stage == UpgradeSwitching; {
		case !needed && (u.Stage == UpgradeConverting || !heard || p.Upgrade.Covers(u)):
			continue
		case heard && p.Upgrade.Covers(u) && p.Upgrade.Err != "":
			e.warn("upgrade", fmt.Sprintf("the upgrade waits for %s: %s", m.Name, p.Upgrade.Err))
			return false
		case !heard && e.reached(later(p.heardAt, e.ledSince).Add(e.state.Settings.PromoteBudget)):
			e.warn("upgrade", fmt.Sprintf("the upgrade waits for %s, which does not report: start its companion, or %s", m.Name, u.wayOut()))
			return false
		}
		done = done && heard && p.Upgrade.Covers(u)
	}
	e.clearWarning("upgrade")
	return done
}

// wayOut tells operators how to continue without a node that the upgrade waits for.
func (u Upgrade) wayOut() string {
	if u.Stage == UpgradeRolledBack {
		return "elect another node with helios failover"
	}
	return "run helios upgrade rollback"
}
