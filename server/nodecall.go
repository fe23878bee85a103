package server

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/heliosdb/helios/failover"
)

// callNode calls the companion of a node, or the handler if the node is this companion's own.
func callNode[In, Out any](ctx context.Context, s *Server, budget time.Duration, node, path string, in In, handler func(context.Context, In) (Out, error)) (Out, error) {
	var failed error
	out, err := onNode(ctx, s.conductor, budget, node, path, in, func(ctx context.Context) (out Out) {
		out, failed = handler(ctx, in)
		return out
	})
	return out, errors.Join(err, failed)
}

// A nodeAnswer is the answer of one node to a call.
type nodeAnswer[T any] struct {
	node string
	out  T
	err  error
}

// askNodes calls ask at once for all given members that have a PostgreSQL server. The answers are in
// the order of the members.
func askNodes[Out any](members []failover.Member, ask func(failover.Member) (Out, error)) []nodeAnswer[Out] {
	members = slices.DeleteFunc(slices.Clone(members), func(m failover.Member) bool { return m.Witness })
	answers := make([]nodeAnswer[Out], len(members))
	var asking sync.WaitGroup
	for i, m := range members {
		asking.Go(func() {
			out, err := ask(m)
			answers[i] = nodeAnswer[Out]{m.Name, out, err}
		})
	}
	asking.Wait()
	return answers
}
