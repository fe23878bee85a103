package relay

import (
	"errors"
	"testing"
)

// Salvage and a new list of sources use the same signal. If Relay.choose removes the signal of
// Salvage, it must return at once, so that Relay.follow can read the WAL for Salvage.
func TestChoosingASourceDoesNotDelaySalvage(t *testing.T) {
	r := &Relay{resume: make(chan struct{}, 1)}
	r.sources.Store(&sourceList{})
	r.salvaging.Store(&salvage{done: make(chan struct{})})
	r.followAgain()
	if _, err := r.choose(t.Context()); !errors.Is(err, errSourceChanged) {
		t.Errorf("choose = %v, want %v", err, errSourceChanged)
	}
}
