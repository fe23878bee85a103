package nodes

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/topology"
)

// Add adds a node. If companions have already reported it, the node now stays even without their reports.
func (s *Set) Add(address string) error {
	a, err := s.cfg.Parse(address, false)
	if err != nil {
		return err
	}
	return s.add(a, false)
}

// add adds a node. onlyReported means that only companions have named the node.
func (s *Set) add(a Address, onlyReported bool) error {
	s.mu.Lock()
	var err error
	switch n := s.nodes[a.Name]; {
	case s.closed.Load():
		err = fault.ErrClosed
	case n != nil && n.onlyReported && !onlyReported:
		n.onlyReported = false
	case n != nil:
		err = fmt.Errorf("helios: add replica: node %s already belongs to the cluster", a.Name)
	case len(s.nodes) >= router.MaxBackends:
		err = fmt.Errorf("helios: add replica: the cluster already has %d nodes, the maximum", router.MaxBackends)
	default:
		declared := s.declareLocked(a)
		s.nodes[a.Name].onlyReported = onlyReported
		s.mu.Unlock()
		err = s.board.Add(declared)
		s.apply(s.board.Peek())
		return err
	}
	s.mu.Unlock()
	return err
}

// addBehind adds a further node of an entrance.
func (s *Set) addBehind(e *entrance, a Address, f *find) (*Node, error) {
	s.mu.Lock()
	if s.closed.Load() || s.nodes[a.Name] != nil || len(s.nodes) >= router.MaxBackends {
		s.mu.Unlock()
		return nil, errors.ErrUnsupported
	}
	declared := s.declareLocked(a)
	n := s.nodes[a.Name]
	n.entrance = e
	n.started.Store(f.started)
	f.path.Proof = s.Proof()
	n.take(new(f.path))
	if s.View().Settled {
		s.unseen.Store(true)
	}
	s.mu.Unlock()
	return n, s.board.Add(declared)
}

// dismiss removes a node of an entrance, and closes its connections in the background when its statements have ended.
func (s *Set) dismiss(n *Node) {
	if s.takeOut(n) != nil {
		return
	}
	if !s.Go(func() {
		ctx, cancel := context.WithTimeout(s.ended, drainLimit)
		defer cancel()
		n.drain(ctx) //nolint:errcheck // the remaining statements fail
		n.close()
	}) {
		n.close()
	}
}

// declareLocked makes the node for an address, and returns its entry for the board.
func (s *Set) declareLocked(a Address) topology.Node {
	s.nodes[a.Name] = newNode(s, a, s.declared)
	s.declared++
	return topology.Node{Name: a.Name, Zone: a.Zone, Weight: a.Weight}
}

// Remove takes a replica out, with the other replicas behind its address, and waits until its statements have ended or ctx ends.
func (s *Set) Remove(ctx context.Context, name string) error {
	routes := s.routes.Load()
	n := routes.byName[name]
	switch {
	case n == nil:
		return fmt.Errorf("helios: remove replica: node %s is not part of the cluster", name)
	case routes.Primary == n, routes.View.Told.Hold && routes.ReadablePrimary == n:
		return fmt.Errorf("helios: remove replica: node %s is the primary", name)
	}
	for _, other := range n.entrance.nodes() {
		if other != n && other != routes.Primary {
			s.dismiss(other)
		}
	}
	if err := s.takeOut(n); err != nil {
		return fmt.Errorf("helios: remove replica: %w", err)
	}
	err := n.drain(ctx)
	n.close()
	return err
}

// takeOut removes n from the cluster, so that it gets no new statements. If n is down, its
// running statements end at once, because nothing else would end them.
func (s *Set) takeOut(n *Node) error {
	if err := s.board.Remove(n.name); err != nil {
		return err
	}
	s.apply(s.board.Peek())
	s.mu.Lock()
	delete(s.nodes, n.name)
	s.rebuildLocked(s.View())
	s.mu.Unlock()
	if n.isSilent() {
		n.abortAll(fault.Unsent(n.name, errors.New("node is down and was removed from the cluster")))
	}
	return nil
}

// drainPoll is the time between two checks for running statements on a removed node.
const drainPoll = 5 * time.Millisecond

// onlyReportedNodes returns the nodes that belong to the cluster only because companions report them, by
// name.
func (s *Set) onlyReportedNodes() map[string]*Node {
	s.mu.Lock()
	defer s.mu.Unlock()
	added := map[string]*Node{}
	for name, n := range s.nodes {
		if n.onlyReported {
			added[name] = n
		}
	}
	return added
}
