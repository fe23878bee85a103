package pgfake

import "time"

// Forever is the time in the queue of a pooler that is paused.
const Forever = 1000 * time.Hour

// Queue makes the node behave like a busy pooler in transaction mode: each transaction waits for d before it begins.
// Those that have begun go on. Clients that are waiting get the new time too, so 0 ends the queue.
func (n *Node) Queue(d time.Duration) { n.set(func() { n.queue = d }) }

// QueueLogins makes logins wait in the queue too, as they do for the auth_query of PgBouncer.
func (n *Node) QueueLogins() { n.set(func() { n.queuesLogins = true }) }

// awaitTurn waits in the queue, unless the session has had its turn.
func (s *session) awaitTurn(login bool) error {
	for since := time.Now(); !s.served; {
		s.node.cluster.mu.Lock()
		left, changed := s.node.queue-time.Since(since), s.node.changed
		exempt := login && !s.node.queuesLogins
		s.node.cluster.mu.Unlock()
		if left <= 0 || exempt {
			s.served = !login
			return nil
		}
		select {
		case <-time.After(left):
		case <-changed:
		case <-s.dead:
			return errGone
		}
	}
	return nil
}
