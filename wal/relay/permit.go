package relay

import (
	"slices"

	"github.com/heliosdb/helios/internal/relay/replication"
)

// permitted returns the error for a subscriber that Config.Permit refuses, or nil.
func (s *session) permitted() *replication.Error {
	if s.r.cfg.Permit == nil {
		return nil
	}
	s.replicates.Store(true) // set it before Permit is called, so that a simultaneous Recheck includes s
	if err := s.r.cfg.Permit(s.conn.Peer, s.conn.ApplicationName); err != nil {
		s.replicates.Store(false)
		return &replication.Error{Code: "42501", Message: "permission denied for replication: " + err.Error()}
	}
	return nil
}

// confirmable removes the positions of standbys for which the subscriber may not confirm WAL. The
// subscriber is a relay that reports the standbys behind it.
func (s *session) confirmable(of []position) []position {
	permit := s.r.cfg.PermitBehind
	if permit == nil {
		permit = s.r.cfg.Permit
	}
	if permit == nil {
		return of
	}
	return slices.DeleteFunc(of, func(p position) bool { return permit(s.conn.Peer, p.name) != nil })
}

// Recheck disconnects the connected subscribers that Config.Permit now refuses.
func (r *Relay) Recheck() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for s := range r.sessions {
		if !s.replicates.Load() {
			continue
		}
		if refused := s.permitted(); refused != nil {
			r.log.Warn("subscriber may no longer replicate", "name", s.conn.ApplicationName, "from", s.conn.RemoteAddr, "error", refused)
			s.kill(refused)
		}
	}
}
