package failover

import (
	"errors"
	"fmt"
	"slices"

	"github.com/heliosdb/helios/wal"
)

// A Loss is WAL that a failover has left behind, and that may contain acknowledged commits.
type Loss struct {
	Node  string       `json:"node"` // has the WAL
	From  wal.Position `json:"from"`
	Bytes uint64       `json:"bytes"` // without Dir: as many as the leader knew of; there may be more

	// Dir is where Node has saved the WAL when it returned, and Commits is the number of commits in it.
	Dir     string `json:"dir,omitempty"`
	Commits int    `json:"commits,omitempty"`
	// Unconfirmed means that Node's commit gate is known to have confirmed none of the saved WAL. Only a commit that did
	// not wait for the gate can then have been acknowledged.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
}

// String describes the loss for operators, as the words after "lost".
func (l Loss) String() string {
	saved := fmt.Sprintf("saved in %s on %s", l.Dir, l.Node)
	switch {
	case l.Dir == "":
		return fmt.Sprintf("at least %d bytes of WAL, which are on %s", l.Bytes, l.Node)
	case l.Commits == 0:
		return fmt.Sprintf("no commit: %d bytes of other WAL are %s", l.Bytes, saved)
	case l.Unconfirmed:
		return fmt.Sprintf("no confirmed commit: %d bytes of WAL with %d unconfirmed commits are %s", l.Bytes, l.Commits, saved)
	}
	return fmt.Sprintf("%d bytes of WAL with %d commits that may have been acknowledged, %s", l.Bytes, l.Commits, saved)
}

// LostBy returns the transition that has left the WAL behind. It returns nil if the history has none, or if no
// commit in the WAL was acknowledged. Do not change the result.
func (s *State) LostBy(l Loss) *Transition {
	lossy := false
	for i := range s.History {
		t := &s.History[i]
		lossy = lossy || (t.To != "" && !t.Lossless)
		if t.Timeline == 0 {
			continue
		}
		if lossy && t.Timeline > l.From.Timeline && t.SwitchLSN == l.From.LSN {
			return t
		}
		lossy = false
	}
	return nil
}

// recordLoss adds the loss to its transition.
func (s *State) recordLoss(l Loss) error {
	t := s.LostBy(l)
	if t == nil {
		return errors.New("no transition has lost this WAL")
	}
	t.Loss = l
	return nil
}

// isNews reports whether a transition would show more with the loss. Of several nodes with such WAL, it names
// the one with the most.
func (s *State) isNews(l Loss) bool {
	t := s.LostBy(l)
	if t == nil {
		return false
	}
	wasEstimated := t.Loss.Node == l.Node && t.Loss.Dir == "" && l.Dir != ""
	return wasEstimated || l.Bytes > t.Loss.Bytes
}

// updateLosses writes the WAL that nodes have saved to the history.
func (e *Engine) updateLosses() {
	for _, m := range e.state.Members {
		saved := e.peer(m.Name).Saved
		if i := slices.IndexFunc(saved, e.state.isNews); i >= 0 {
			e.propose(Command{Epoch: e.state.Epoch, Loss: &saved[i]})
		}
	}
}
