package server

import (
	"testing"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/topology"
)

// A termLog is a Raft log that implements only Term.
type termLog struct {
	Membership
	term uint64
}

func (l *termLog) Term() uint64 { return l.term }

// newBulletinWriter returns the writer of a companion that believes it is the leader.
func newBulletinWriter(log *termLog) *bulletinWriter {
	return &bulletinWriter{s: &Server{log: completeLog(log), board: newBoard("n1"), conductor: &conductor{leading: true}}}
}

// A former leader does not know at once that another companion leads. Its bulletins must not
// replace those of the new leader.
func TestBulletinsOfTheNewLeaderReplaceThoseOfTheOldOne(t *testing.T) {
	log, state := &termLog{term: 1}, &failover.State{}
	w := newBulletinWriter(log)
	w.update(state, nil, failover.Leads{Term: 1, State: state})
	for range 100 {
		w.update(state, nil, failover.Applied{State: state})
	}
	log.term = 2 // another companion was elected
	w.update(state, nil, failover.Applied{State: state})
	next := &topology.Bulletin{Companion: "n2", Term: 2, Seq: 1}
	w.s.board.post(next)
	if newest, _ := w.s.board.peek(); newest != next {
		t.Errorf("the board shows term %d, number %d of %s; want the first bulletin of the new leader", newest.Term, newest.Seq, newest.Companion)
	}
}

// A former leader that runs the first release puts the term of the new leader into its bulletins.
func TestBulletinsOfANewLeaderReplaceOlderOnesOfItsTerm(t *testing.T) {
	log, state := &termLog{term: 2}, &failover.State{}
	w := newBulletinWriter(log)
	w.s.board.post(&topology.Bulletin{Companion: "n2", Term: 2, Seq: 1000})
	w.update(state, nil, failover.Leads{Term: 2, State: state})
	if newest, _ := w.s.board.peek(); newest.Companion == "n2" || newest.Seq <= 1000 {
		t.Errorf("the board shows number %d of %s, want a newer one of this companion", newest.Seq, newest.Companion)
	}
}

// A primary that was lost with its companion reports nothing more. Its last report must not appear as a
// second primary after the failover.
func TestALostPrimaryIsNotShownBesideTheNewOne(t *testing.T) {
	member := failover.Member{Name: "n1"}
	state := &failover.State{Epoch: 1, Phase: failover.PhaseReady, Primary: "n1", Members: []failover.Member{member, {Name: "n2"}}}
	w := newBulletinWriter(&termLog{term: 1})
	w.update(state, nil, failover.Leads{Term: 1, State: state})
	w.update(state, nil, failover.Heard{Report: failover.Report{Node: "n1", Epoch: 1, Primary: true, Postgres: failover.ServerUp, LSN: 100}})
	if n := newestOf(w); n.Role != "primary" || n.State != "up" {
		t.Fatalf("before the failover, n1 is shown as %s, %s", n.Role, n.State)
	}
	state = &failover.State{Epoch: 2, Phase: failover.PhaseReady, Primary: "n2", Members: state.Members}
	w.update(state, nil, failover.Applied{State: state})
	if n := newestOf(w); n.Role != "unknown" || n.State != "unknown" || n.Reason == "" {
		t.Errorf("after the failover, n1 is shown as %s, %s (%s), want unknown with a reason", n.Role, n.State, n.Reason)
	}
	w.update(state, nil, failover.Heard{Report: failover.Report{Node: "n1", Epoch: 2, Primary: true, Postgres: failover.ServerStarting}})
	if n := newestOf(w); n.Role != "unknown" || n.State != "starting" {
		t.Errorf("while it becomes a standby, n1 is shown as %s, %s, want unknown, starting", n.Role, n.State)
	}
}

// newestOf returns the entry of the first member in the newest bulletin.
func newestOf(w *bulletinWriter) topology.Reported {
	b, _ := w.s.board.peek()
	return b.Nodes[0]
}
