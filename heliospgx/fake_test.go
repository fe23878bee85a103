package heliospgx_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

// A stage is a pool on a cluster of scripted nodes, in the fake time of testing/synctest.
type stage struct {
	*testing.T
	*pgfake.Cluster
	pool *heliospgx.Pool
}

// trip is the time of a round trip. Nothing else takes time.
const trip = 20 * time.Millisecond

// play opens a pool for n nodes, of which the first is the primary, and calls f. After an hour, the
// driver would probe them again.
func play(t *testing.T, n int, f func(s *stage), options ...helios.ClusterOption) {
	t.Helper()
	playWith(t, n, "", f, options...)
}

// playWith is like play, and appends keys to the DSN.
func playWith(t *testing.T, n int, keys string, f func(s *stage), options ...helios.ClusterOption) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &stage{T: t, Cluster: pgfake.NewCluster(n)}
		s.Latency = trip
		defer s.Close()
		s.AnswerProbes()
		s.HandleFunc(func(n *pgfake.Node, sql string) (pgfake.Reply, bool) { return pgfake.Row(n.Name), sql == where })
		var names []string
		for _, node := range s.Nodes() {
			names = append(names, node.Name)
		}
		var err error
		s.pool, err = heliospgx.Open("helios://app:hush@"+strings.Join(names, ",")+"/shop?sslmode=disable&probe_interval=1h"+keys,
			append([]helios.ClusterOption{helios.WithDialFunc(s.Dial), helios.WithLookupFunc(s.Lookup)}, options...)...)
		if err != nil {
			t.Fatal(err)
		}
		defer s.pool.Close()
		if err := s.pool.Ping(t.Context()); err != nil {
			t.Fatal(err)
		}
		s.pass(5 * trip)
		s.ResetLog()
		f(s)
		if busy := s.pool.Stat().AcquiredConns(); busy != 0 {
			t.Errorf("%d connections are still in use at the end", busy)
		}
	})
}

// pass waits for d, and then until all other goroutines are blocked.
func (s *stage) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// where is a query for the name of the node that answers it.
const where = "SELECT name FROM node"

// executed returns the nodes that have executed a statement.
func (s *stage) executed(text string) string {
	var nodes []string
	for _, e := range s.Log() {
		if e.SQL == text && e.Error == "" {
			nodes = append(nodes, e.Node)
		}
	}
	return strings.Join(nodes, " ")
}

// trips returns the number of round trips of f on all nodes.
func (s *stage) trips(f func()) int {
	count := func() (n int) {
		for _, node := range s.Nodes() {
			n += node.Counters().RoundTrips
		}
		return n
	}
	before := count()
	f()
	return count() - before
}
