package failover

// The replicas in another zone than the primary's get their WAL through one of their companions, the
// zone's hub. The choice is not in the log, because no guarantee depends on it. A hub only passes on
// the positions that the standbys behind it have flushed, under their own names. So the sync set and
// the elections count the same standbys as without a hub.

// via returns the hub through which the node gets its WAL; zero if it streams from the primary.
func (e *Engine) via(node string) Member {
	if len(e.hubs) == 0 {
		return Member{}
	}
	m, _ := e.state.Member(node)
	hub, _ := e.state.Member(e.hubs[m.Zone])
	if hub.Name == node || !e.mayCascade(m) || hub.Zone != m.Zone {
		return Member{}
	}
	return hub
}

// mayCascade reports whether the member may be a hub, or stream from one.
func (e *Engine) mayCascade(m Member) bool {
	s := e.state
	primary, _ := s.Member(s.Primary)
	inRemoteZone := m.Zone != "" && m.Zone != primary.Zone
	return s.Phase == PhaseReady && inRemoteZone && e.peer(m.Name).Cascades && e.peer(s.Primary).Cascades
}

// chooseHubs keeps each hub that works, and chooses one for each remote zone without a hub.
func (e *Engine) chooseHubs() {
	for zone, name := range e.hubs {
		if m, ok := e.state.Member(name); !ok || m.Zone != zone || !e.mayBeHub(m) || !e.streamedRecently(name) {
			delete(e.hubs, zone)
		}
	}
	best := map[string]Member{}
	for _, m := range e.state.Members {
		if e.hubs[m.Zone] != "" || !e.mayBeHub(m) || !e.peer(m.Name).Streaming {
			continue
		}
		if other, ok := best[m.Zone]; !ok || m.Priority > other.Priority {
			best[m.Zone] = m
		}
	}
	for zone, m := range best {
		e.hubs[zone] = m.Name
	}
}

// mayBeHub reports whether the member's relay has the WAL of the present epoch, directly from the
// primary. A relay that still follows an earlier primary would pass on WAL of a closed epoch.
func (e *Engine) mayBeHub(m Member) bool {
	if !e.mayCascade(m) || m.Maintenance || !e.heardRecently(m.Name) {
		return false
	}
	s, p := e.state, e.peer(m.Name)
	return p.Via == "" && p.ApplyDelay == "" && p.Reign == s.Epoch && p.Timeline == s.Timeline
}
