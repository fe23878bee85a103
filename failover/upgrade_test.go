package failover

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/wal"
)

func upgradeStep(stage UpgradeStage) Command {
	return Command{Upgrade: &UpgradeStep{Stage: stage, From: 15, To: 17, SystemID: 8, Timeline: 1, AcceptLoss: true}}
}

// upgradeUpTo returns the commands for three nodes whose primary n2 is on timeline 2, and for an upgrade up
// to the given stage. In UpgradeTrial, n3 has replaced n2.
func upgradeUpTo(stage UpgradeStage) []Command {
	commands := append(threeNodes(),
		Command{Fence: &Fence{Epoch: 2}},
		Command{Elect: &Elect{Epoch: 2, Node: "n2", Sealed: []Sealed{sealedAt("n2", 1, 500), sealedAt("n3", 1, 500)}}},
		Command{Ready: &Ready{Epoch: 2, Timeline: 2, SwitchLSN: 500}},
		Command{SyncSet: &SyncSet{Members: []string{"n1", "n3"}, K: 1}})
	for _, next := range []UpgradeStage{UpgradeConverting, UpgradeSwitching, UpgradeTrial} {
		if stage == "" {
			return commands
		}
		if commands = append(commands, upgradeStep(next)); next == stage && stage != UpgradeTrial {
			return commands
		}
	}
	cloned := Sealed{Node: "n3", Position: wal.Position{Timeline: 1, LSN: 900}, ReplayLSN: 900, Reign: 3}
	return append(commands,
		Command{Ready: &Ready{Epoch: 3, Timeline: 1}},
		Command{Fence: &Fence{Epoch: 4}},
		Command{Elect: &Elect{Epoch: 4, Node: "n3", Sealed: []Sealed{cloned}}},
		Command{Ready: &Ready{Epoch: 4, Timeline: 2, SwitchLSN: 900}})
}

func TestAnUpgradeRefusesUnsafeCommands(t *testing.T) {
	stale := Sealed{Node: "n1", Position: wal.Position{Timeline: 2, LSN: 9000}, Reign: 2}
	for name, tt := range map[string]struct {
		stage    UpgradeStage
		commands []Command // the last one is refused
		want     string
	}{
		"a lower version":            {"", []Command{{Upgrade: &UpgradeStep{Stage: UpgradeConverting, From: 17, To: 15}}}, "cannot be upgraded"},
		"without a primary":          {"", []Command{{Fence: &Fence{Epoch: 3}}, upgradeStep(UpgradeConverting)}, "no primary"},
		"a rollback of nothing":      {"", []Command{upgradeStep(UpgradeRolledBack)}, "cannot go"},
		"a second upgrade":           {UpgradeTrial, []Command{upgradeStep(UpgradeConverting)}, "neither finished"},
		"a forced failover":          {UpgradeConverting, []Command{{Fence: &Fence{Epoch: 4, Forced: true}}}, "under way"},
		"an election":                {UpgradeSwitching, []Command{{Elect: &Elect{Epoch: 3, Node: "n2"}}}, "under way"},
		"a start beside replicas":    {UpgradeConverting, []Command{upgradeStep(UpgradeTrial)}, "cannot go"},
		"an early finish":            {UpgradeSwitching, []Command{upgradeStep(UpgradeFinished)}, "cannot go"},
		"a rollback without consent": {UpgradeTrial, []Command{{Upgrade: &UpgradeStep{Stage: UpgradeRolledBack}}}, "loses all writes"},
		"a rollback after the end":   {UpgradeTrial, []Command{upgradeStep(UpgradeFinished), upgradeStep(UpgradeRolledBack)}, "cannot go"},
		"removing the old primary":   {UpgradeTrial, []Command{{Leave: "n2"}}, "needed for a rollback"},
		"electing the old version": {
			UpgradeTrial,
			[]Command{{Fence: &Fence{Epoch: 5}}, {Elect: &Elect{Epoch: 5, Node: "n1", Sealed: []Sealed{stale}}}},
			"n1 is at",
		},
	} {
		t.Run(name, func(t *testing.T) {
			last := len(tt.commands) - 1
			s := applyAll(t, append(upgradeUpTo(tt.stage), tt.commands[:last]...)...)
			if _, err := s.Apply(tt.commands[last]); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("Apply = %v, want an error with %q", err, tt.want)
			}
		})
	}
}

func TestARollbackRestoresTheOldSystem(t *testing.T) {
	before := applyAll(t, upgradeUpTo("")...)
	for _, stage := range []UpgradeStage{UpgradeConverting, UpgradeSwitching, UpgradeTrial} {
		text, err := json.Marshal(applyAll(t, upgradeUpTo(stage)...))
		s := &State{}
		if err != nil || json.Unmarshal(text, s) != nil { // as in a snapshot
			t.Fatal("the state does not survive JSON:", err)
		}
		epoch := s.Epoch + 1
		for _, c := range []Command{upgradeStep(UpgradeRolledBack), {Elect: &Elect{Epoch: epoch, Node: "n2"}}, {Ready: &Ready{Epoch: epoch, Timeline: 2}}} {
			if s, err = s.Apply(c); err != nil || s.Check() != nil {
				t.Fatalf("from %s: %s: %v", stage, describe(c), err)
			}
		}
		got, want := []any{s.SystemID, s.Primary, s.Timeline, s.SwitchLSN, s.SyncSet}, []any{before.SystemID, "n2", before.Timeline, before.SwitchLSN, before.SyncSet}
		if !reflect.DeepEqual(got, want) || len(s.Transitions()) != int(epoch) {
			t.Errorf("from %s: %v and %d transitions, want %v and %d", stage, got, len(s.Transitions()), want, epoch)
		}
		for _, tr := range s.Transitions() {
			if want := tr.Epoch == before.Epoch+1; tr.Upgrade != want {
				t.Errorf("from %s: Upgrade of epoch %d = %v, want %v", stage, tr.Epoch, tr.Upgrade, want)
			}
		}
	}
}

// An upgradeLeader is an engine that has just become the leader, with the log that it writes to.
type upgradeLeader struct {
	t      *testing.T
	engine *Engine
	state  *State
	now    time.Time
	seq    uint64
}

func leadUpgrade(t *testing.T, commands ...Command) *upgradeLeader {
	l := &upgradeLeader{t: t, engine: New("w1"), state: applyAll(t, commands...), now: time.Unix(1e9, 0)}
	l.step(Leads{Term: 9, State: l.state})
	return l
}

func (l *upgradeLeader) step(in Input) {
	for _, a := range l.engine.Step(l.now, in) {
		if p, ok := a.(Propose); ok {
			next, err := l.state.Apply(p.Command)
			if err != nil {
				l.t.Fatal(err)
			}
			l.state = next
			defer l.step(Applied{next})
		}
	}
}

// done lets nodes report for some time that they have done their part in the present stage.
func (l *upgradeLeader) done(d time.Duration, failure string, nodes ...string) {
	u := l.state.Upgrade
	for end := l.now.Add(d); l.now.Before(end) && l.state.Upgrade == u && l.state.Phase == PhaseFenced; l.now = l.now.Add(100 * time.Millisecond) {
		for _, node := range nodes {
			l.seq++
			l.step(Heard{Report{Node: node, Run: 1, Seq: l.seq, Epoch: u.Epoch, SystemID: 8, Timeline: 1, Upgrade: UpgradeReport{Stage: u.Stage, Epoch: u.Epoch, Err: failure}}})
		}
	}
}

func (l *upgradeLeader) expect(stage UpgradeStage, phase Phase, warning string) {
	l.t.Helper()
	warned := warning == "" || slices.ContainsFunc(l.engine.Warnings(), func(w string) bool { return strings.Contains(w, warning) })
	if s := l.state; s.Upgrade.Stage != stage || s.Phase != phase || s.Primary != "n2" || !warned {
		l.t.Fatalf("%s, %s, %s, warnings %q; want %s, %s, n2, %q", s.Upgrade.Stage, s.Phase, s.Primary, l.engine.Warnings(), stage, phase, warning)
	}
}

func TestTheNewVersionWaitsUntilAllReplicasHaveStopped(t *testing.T) {
	l := leadUpgrade(t, upgradeUpTo(UpgradeConverting)...)
	l.done(time.Minute, "", "n1", "n3")
	l.step(Forced{To: "n1"})
	l.expect(UpgradeConverting, PhaseFenced, "waits for n2")
	l.done(time.Second, "", "n2")
	l.done(time.Minute, "", "n1", "n2")
	l.expect(UpgradeSwitching, PhaseFenced, "waits for n3, which does not report")
	l.done(time.Second, "the disk is full", "n3")
	l.expect(UpgradeSwitching, PhaseFenced, "")
	l.done(time.Second, "", "n1", "n2", "n3")
	l.expect(UpgradeTrial, PhaseElected, "")
}

func TestAFailureOfPgUpgradeBringsTheOldPrimaryBack(t *testing.T) {
	l := leadUpgrade(t, upgradeUpTo(UpgradeConverting)...)
	l.done(time.Second, "the disk is full", "n2")
	l.done(time.Minute, "", "n2")
	l.expect(UpgradeRolledBack, PhaseElected, "")
	if got := l.state.Upgrade.Reason; got != "the disk is full" {
		t.Errorf("reason = %q", got)
	}
}

func TestARollbackWaitsForTheLeaseOfTheNewVersion(t *testing.T) {
	l := leadUpgrade(t, append(upgradeUpTo(UpgradeTrial), upgradeStep(UpgradeRolledBack))...)
	l.done(l.state.Settings.Lease, "", "n1", "n2")
	l.expect(UpgradeRolledBack, PhaseFenced, "")
	l.done(time.Second, "", "n1", "n2")
	l.expect(UpgradeRolledBack, PhaseElected, "")
}

// The operator elects another node after a rollback. n3 has answered before it got its old data back.
func TestAnAnswerAboutTheNewVersionDoesNotCountAfterARollback(t *testing.T) {
	l := leadUpgrade(t, append(upgradeUpTo(UpgradeTrial), upgradeStep(UpgradeRolledBack), Command{Fence: &Fence{Epoch: 6}})...)
	for _, system := range []uint64{8, 7} {
		l.step(SealAnswer{Epoch: 6, Node: "n3", Sealed: sealedAt("n3", 2, 9000), SystemID: system})
		if _, counts := l.engine.election.sealed["n3"]; counts != (system == l.state.SystemID) {
			t.Errorf("in system %d, the answer about system %d counts: %v", l.state.SystemID, system, counts)
		}
	}
}
