package failover

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// Slots is what the log knows about logical replication slots. It outlives the primary, so that no slot
// is lost unnoticed. No election depends on it, so a companion of an earlier release may skip its commands.
type Slots struct {
	Known  []Slot     `json:"known,omitempty"`  // the slots of the primary that are not excluded
	Losses []SlotLoss `json:"losses,omitempty"` // each stays until an operator dismisses it
}

// A Slot is a logical replication slot of the primary.
type Slot struct {
	Name  string    `json:"name"`
	Since time.Time `json:"since"` // when a primary first reported it, by the leader's clock
	// Inherited means that the slot is from before a failover, and that the new primary has not reported yet.
	Inherited bool `json:"inherited,omitempty"`
	// Fork is the switch point of a failover since which the slot's consumer has not returned; 0 if there is none. A consumer
	// that returns with a later position has changes that the failover has lost.
	Fork wal.LSN `json:"fork,omitempty"`
	// Exposed means that even a consumer at the port may have such changes, because a replica may have had more WAL.
	Exposed bool `json:"exposed,omitempty"`
}

// A SlotLoss says that the consumer of a slot does not have the same changes as the primary.
type SlotLoss struct {
	Slot   string `json:"slot"`
	Epoch  Epoch  `json:"epoch"` // in which it was found
	Reason string `json:"reason"`
	// Possible means that the slot still works, but that its consumer may have changes that a failover has lost.
	Possible bool `json:"possible,omitempty"`
	// Replicas may have had more WAL than the new primary at the time At. If they all show that they had not, the loss is withdrawn.
	Replicas []string  `json:"replicas,omitempty"`
	At       time.Time `json:"at,omitzero"`
}

// A SlotReport is the part of a [Report] that goes into [Slots].
type SlotReport struct {
	Epoch   Epoch      `json:"epoch,omitempty"`   // in which the node has read Names as the primary; 0 if it has not
	Names   []string   `json:"names,omitempty"`   // its slots that are not excluded
	Checked []string   `json:"checked,omitempty"` // those whose consumers have returned since their Fork
	Losses  []SlotLoss `json:"losses,omitempty"`  // what the node has found, until its copy of the log has it
}

// Problem describes the loss for operators.
func (l SlotLoss) Problem() topology.Problem {
	dismiss := "; then run helios dismiss " + l.Slot
	if l.Possible {
		return topology.Problem{
			Code: "slot_ahead", What: fmt.Sprintf("the consumer of the replication slot %s may have changes that a failover has lost (epoch %d): %s", l.Slot, l.Epoch, l.Reason),
			Fix: "compare the consumer's data with the primary's, or let it copy the tables again" + dismiss,
		}
	}
	return topology.Problem{
		Code: "slot_dropped", What: fmt.Sprintf("the replication slot %s was lost in a change of the primary (epoch %d): %s", l.Slot, l.Epoch, l.Reason),
		Fix: "create the slot again, and let its consumer copy the tables again" + dismiss,
	}
}

// Find returns the known slot with a name.
func (s Slots) Find(name string) (Slot, bool) {
	i := slices.IndexFunc(s.Known, func(known Slot) bool { return known.Name == name })
	if i < 0 {
		return Slot{}, false
	}
	return s.Known[i], true
}

// Has reports whether Losses has l, or a certain loss in its place.
func (s Slots) Has(l SlotLoss) bool {
	return slices.ContainsFunc(s.Losses, func(logged SlotLoss) bool { return logged.covers(l) })
}

func (l SlotLoss) covers(other SlotLoss) bool {
	if l.Slot != other.Slot || l.Epoch != other.Epoch {
		return false
	}
	return !l.Possible || (other.Possible && l.Reason == other.Reason)
}

// withLoss returns s with another loss. It does not change the slices of s.
func (s Slots) withLoss(l SlotLoss) Slots {
	if !s.Has(l) {
		s.Losses = append(slices.DeleteFunc(slices.Clone(s.Losses), l.covers), l)
	}
	return s
}

func (s Slots) equal(t Slots) bool {
	sameSlot := func(a, b Slot) bool { return a.Name == b.Name && a.Inherited == b.Inherited && a.Fork == b.Fork }
	sameLoss := func(a, b SlotLoss) bool { return a.covers(b) && b.covers(a) }
	return slices.EqualFunc(s.Known, t.Known, sameSlot) && slices.EqualFunc(s.Losses, t.Losses, sameLoss)
}

// dismissSlot removes the losses of a slot.
func (s *State) dismissSlot(name string) error {
	s.Slots.Losses = slices.DeleteFunc(slices.Clone(s.Slots.Losses), func(l SlotLoss) bool { return l.Slot == name })
	return nil
}

// inheritSlots is for a new primary that has become ready. from is the primary before it. The target of a switchover has all WAL, and
// has compared the slots with those of the old primary.
func (s *State) inheritSlots(from string) {
	t := s.last()
	if t.Planned && t.Lossless {
		return
	}
	replicas := s.mayHaveHadMoreWAL(from)
	s.Slots.Known = slices.Clone(s.Slots.Known)
	for i := range s.Slots.Known {
		slot := &s.Slots.Known[i]
		slot.Inherited = true
		if slot.Fork == 0 || s.SwitchLSN < slot.Fork {
			slot.Fork = s.SwitchLSN
		}
		if len(replicas) > 0 {
			slot.Exposed = true
			reason := fmt.Sprintf("%s may have had more WAL than %s", strings.Join(replicas, ", "), t.To)
			s.Slots = s.Slots.withLoss(SlotLoss{Slot: slot.Name, Epoch: s.Epoch, Reason: reason, Possible: true, Replicas: replicas, At: t.At})
		}
	}
}

// mayHaveHadMoreWAL returns the replicas whose WAL the last election has not kept for sure. Consumers get a
// change as soon as any one replica has it.
func (s *State) mayHaveHadMoreWAL(from string) (names []string) {
	t := s.last()
	if t.Lossless {
		return nil
	}
	if to, _ := s.Member(t.To); to.NoCandidate { // consumers have not waited for it
		return []string{from}
	}
	answers := map[string]wal.Position{}
	for _, a := range t.Sealed {
		if !a.Absent {
			answers[a.Node] = a.Position
		}
	}
	for _, m := range s.Members {
		if m.Witness || m.NoCandidate || m.Name == from {
			continue
		}
		silent := answers[m.Name].LSN == 0
		passedOver := t.Forced && answers[m.Name].Compare(answers[t.To]) > 0
		if m.Name != t.To && (silent || passedOver) {
			names = append(names, m.Name)
		}
	}
	return names
}

// updateSlots writes the news about slots to the log.
func (e *Engine) updateSlots() {
	s := e.state
	if s.Phase != PhaseReady {
		return
	}
	next := s.Slots
	for _, m := range s.Members {
		if e.heardRecently(m.Name) { // an old report may have a loss that was dismissed since
			for _, l := range e.peer(m.Name).Slots.Losses {
				next = next.withLoss(l)
			}
		}
	}
	if r := e.peer(s.Primary).Slots; r.Epoch == s.Epoch {
		next = next.withReport(r, e.now)
	}
	if slices.ContainsFunc(next.Losses, e.isDisproved) {
		next.Losses = slices.DeleteFunc(slices.Clone(next.Losses), e.isDisproved)
	}
	if !next.equal(s.Slots) {
		e.propose(Command{Epoch: s.Epoch, Slots: &next})
	}
}

// withReport returns s with the slots that the primary has reported.
func (s Slots) withReport(r SlotReport, now time.Time) Slots {
	next := Slots{Losses: s.Losses}
	for _, slot := range s.Known {
		if slot.Inherited && !slices.Contains(r.Names, slot.Name) {
			next = next.withLoss(SlotLoss{Slot: slot.Name, Epoch: r.Epoch, Reason: "the new primary does not have it"})
		}
	}
	for _, name := range r.Names {
		slot, known := s.Find(name)
		if !known {
			slot = Slot{Name: name, Since: now}
		}
		slot.Inherited = false
		if slices.Contains(r.Checked, name) {
			slot.Fork = 0
			slot.Exposed = false
		}
		next.Known = append(next.Known, slot)
	}
	return next
}

// isDisproved reports whether the replicas of a possible loss follow the new primary without a restart. A replica
// with more WAL would have been stopped for a rewind.
func (e *Engine) isDisproved(l SlotLoss) bool {
	unproven := func(name string) bool {
		p := e.peer(name)
		follows := p.Streaming && p.Epoch == e.state.Epoch && p.Timeline == e.state.Timeline
		return !follows || !p.StartedAt.Before(l.At)
	}
	return len(l.Replicas) > 0 && !slices.ContainsFunc(l.Replicas, unproven)
}
