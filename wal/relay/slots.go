package relay

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// slots are the physical replication slots that subscribers have created at the relay. A
// slot has a name and the oldest position that its subscriber still needs. It retains WAL
// in the spool, and at the source if the relay has a slot there. slots are safe for
// concurrent use.
type slots struct {
	saving sync.Mutex                     // locked before mu; held while saving, so that the newest state is saved last
	save   func(map[string]wal.LSN) error // guarded by saving; stores the slots on disk, nil without a spool
	saved  map[string]wal.LSN             // guarded by saving; the last state passed to save

	mu sync.Mutex
	of map[string]*slot // guarded by mu
}

type slot struct {
	restart   wal.LSN // oldest position that the subscriber needs; 0 if it is not known yet
	temporary bool
	user      uint32 // PID of the session that uses the slot; 0 for none
}

func newSlots() *slots { return &slots{of: make(map[string]*slot)} }

// load adds the saved slots, and sets where to save them.
func (s *slots) load(saved map[string]wal.LSN, save func(map[string]wal.LSN) error) {
	s.saving.Lock()
	defer s.saving.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.save, s.saved = save, saved
	for name, restart := range saved {
		s.of[name] = &slot{restart: restart}
	}
}

// create creates a slot for the session. It returns false if there is one with that name.
func (s *slots) create(name string, restart wal.LSN, temporary bool, session uint32) (bool, error) {
	s.saving.Lock()
	defer s.saving.Unlock()
	made := &slot{restart: restart, temporary: temporary}
	if temporary {
		made.user = session
	}
	s.mu.Lock()
	exists := s.of[name] != nil
	if !exists {
		s.of[name] = made
	}
	s.mu.Unlock()
	if exists {
		return false, nil
	}
	if err := s.persistLocked(); err != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.of, name)
		return false, err
	}
	return true, nil
}

// take reserves the slot for the session. If another session uses the slot, take returns
// the PID of that session, otherwise 0. It creates a missing slot, because a relay without
// a spool loses its slots when it restarts. Standbys with that primary_slot_name could
// otherwise not connect again.
func (s *slots) take(name string, session uint32) (owner uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.of[name]
	if x == nil {
		x = &slot{}
		s.of[name] = x
	}
	if x.user != 0 && x.user != session {
		return x.user
	}
	x.user = session
	return 0
}

// leave releases the session's slots, and drops the temporary ones.
func (s *slots) leave(session uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, x := range s.of {
		if x.user != session {
			continue
		}
		x.user = 0
		if x.temporary {
			delete(s.of, name)
		}
	}
}

// confirm advances the slot to the position that the subscriber has flushed.
func (s *slots) confirm(name string, at wal.LSN) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if x := s.of[name]; x != nil && at != 0 {
		x.restart = at
	}
}

// drop removes a slot. found is false if it does not exist. If another session uses it,
// owner is the PID of that session and the slot stays.
func (s *slots) drop(name string, session uint32) (found bool, owner uint32, err error) {
	s.saving.Lock()
	defer s.saving.Unlock()
	s.mu.Lock()
	x := s.of[name]
	if found = x != nil; found && x.user != session {
		owner = x.user
	}
	if owner == 0 {
		delete(s.of, name)
	}
	s.mu.Unlock()
	if !found || owner != 0 {
		return found, owner, nil
	}
	return true, 0, s.persistLocked()
}

// read returns a slot's position, and false if the slot does not exist.
func (s *slots) read(name string) (wal.LSN, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.of[name]
	if x == nil {
		return 0, false
	}
	return x.restart, true
}

// oldest returns the lowest position of all slots, or 0 if there is none.
func (s *slots) oldest() wal.LSN {
	s.mu.Lock()
	defer s.mu.Unlock()
	oldest := wal.LSN(0)
	for _, x := range s.of {
		if x.restart != 0 && (oldest == 0 || x.restart < oldest) {
			oldest = x.restart
		}
	}
	return oldest
}

// list returns the positions of all slots.
func (s *slots) list() map[string]wal.LSN {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.listLocked(true)
}

func (s *slots) listLocked(temporary bool) map[string]wal.LSN {
	of := make(map[string]wal.LSN, len(s.of))
	for name, x := range s.of {
		if temporary || !x.temporary {
			of[name] = x.restart
		}
	}
	return of
}

// persist saves the slots if there is a spool and they have changed.
func (s *slots) persist() error {
	s.saving.Lock()
	defer s.saving.Unlock()
	return s.persistLocked()
}

// persistLocked is like persist, but the caller must hold s.saving. It does not hold s.mu while
// writing to disk, so streaming sessions do not wait.
func (s *slots) persistLocked() error {
	s.mu.Lock()
	now := s.listLocked(false)
	s.mu.Unlock()
	if s.save == nil || maps.Equal(now, s.saved) {
		return nil
	}
	err := s.save(now)
	if err == nil {
		s.saved = now
	}
	return err
}

// slotsEvery is how often changed slots are saved. After a crash, slots may have an older
// position and retain more WAL than necessary.
const slotsEvery = 2 * time.Second

// saveSlots saves the slots regularly until ctx ends.
func (r *Relay) saveSlots(ctx context.Context) {
	wait.Every(ctx, slotsEvery, func() {
		if err := r.slots.persist(); err != nil {
			r.log.ErrorContext(ctx, "cannot save the replication slots", "dir", r.cfg.SpoolDir, "error", err)
		}
	})
}
