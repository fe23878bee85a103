package shop

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// longestTurn limits the time for which one client gets all pages.
const longestTurn = 250 * time.Millisecond

// Side has the reads of one client in [Compare], outside transactions.
type Side struct {
	Reads     int           `json:"reads"`
	OnReplica int           `json:"reads_on_replicas"`
	Stale     int           `json:"stale_reads"` // including those of the warm-up
	P50       time.Duration `json:"p50_ns"`

	took []time.Duration
}

// Share returns the percentage of the reads that replicas have answered.
func (s Side) Share() float64 { return Result{Reads: s.Reads, OnReplica: s.OnReplica}.Share() }

// Compare runs the shop without sessions, at rate requests per second. It starts the commands, which
// must call [Serve] and end with ctx. They take the requests of each user in turn. Their two clients
// alternate in short turns, so that a disturbance affects both, and each is measured for d.
func Compare(ctx context.Context, c *pgtest.Cluster, commands []*exec.Cmd, rate int, d time.Duration) (_ [2]Side, err error) {
	port, err := pgtest.Value[int](ctx, c.Primary(), "SELECT inet_server_port()")
	if err != nil {
		return [2]Side{}, err
	}
	m := &comparison{run: newRun(Load{Rate: rate}, nil, port), turn: max(min(d/5, longestTurn), 1)}
	for _, cmd := range commands {
		p, failed := startInstance(cmd)
		if failed != nil {
			return [2]Side{}, failed
		}
		defer func() { err = errors.Join(err, p.close()) }()
		m.instances = append(m.instances, p)
	}
	if _, err := m.run.measure(ctx, 2*d/5, m.serve); err != nil {
		return [2]Side{}, err
	}
	m.sides = [2]Side{{Stale: m.sides[0].Stale}, {Stale: m.sides[1].Stale}}
	_, err = m.run.measure(ctx, 2*d, m.serve)
	for i := range m.sides {
		if s := &m.sides[i]; s.Reads > 0 {
			slices.Sort(s.took)
			s.P50 = s.took[s.Reads/2]
		}
	}
	return m.sides, err
}

// comparison is the state of one Compare.
type comparison struct {
	run       *run
	turn      time.Duration
	instances []*instance
	sent      [users]int // requests of each user; guarded by the user's mu

	mu    sync.Mutex
	sides [2]Side // guarded by mu while pages are served
}

// serve sends each request of a page to the user's next instance.
func (m *comparison) serve(_ context.Context, p page) error {
	u := m.run.users[p.user]
	u.mu.Lock()
	defer u.mu.Unlock()
	client := int(max(p.due, 0)/m.turn) % len(m.sides)
	for _, a := range p.actions {
		for step := range a.steps {
			q := request{Client: client, Action: a.index, Step: step, Item: a.item}
			q.load(u)
			m.sent[p.user]++
			reply, err := m.instances[(u.id+m.sent[p.user])%len(m.instances)].ask(&q)
			if err != nil {
				return fmt.Errorf("shop: user %d: %w", u.id, err)
			}
			if reply.Port == 0 {
				reply.store(u)
			} else {
				m.count(reply)
			}
		}
	}
	return nil
}

func (m *comparison) count(read *request) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := &m.sides[read.Client]
	s.Reads++
	s.took = append(s.took, read.Took)
	if read.Port != m.run.primary {
		s.OnReplica++
	}
	if read.Stale {
		s.Stale++
	}
}
