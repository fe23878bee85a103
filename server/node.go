package server

import (
	"context"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/space"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/peer"
	"github.com/heliosdb/helios/wal/relay"
)

// A Node manages the PostgreSQL server beside a companion. *agent.Agent implements it.
type Node interface {
	// Run manages the server until ctx ends. The server keeps running.
	Run(ctx context.Context) error
	// Report returns the next report for the leader. Each report has its own number.
	Report() failover.Report
	// Picture returns the same facts as Report, but does not use up a report number.
	Picture() failover.Report
	// Changed returns a channel that is closed when a report should be sent at once.
	Changed() <-chan struct{}
	// Assign gives the node an assignment of the leader. If the assignment answers a report, sent
	// is the time at which the report was sent, by [Node.Clock]. Otherwise sent is 0.
	Assign(as failover.Assignment, sent time.Duration)
	// Clock returns the time of the clock that measures leases.
	Clock() time.Duration

	Seal(ctx context.Context, e failover.Epoch) failover.SealAnswer
	Prepare(ctx context.Context) error
	Stop(ctx context.Context, e failover.Epoch) failover.Stopped
	Promote(ctx context.Context, p failover.Promote) failover.Promoted

	// Reinit replaces the data directory of a replica by a new copy of the primary's. It
	// returns when the copy has begun.
	Reinit(ctx context.Context) error
	// HasData reports whether the node has a data directory.
	HasData() bool
	// CloneFrom copies the data directory of a member, and starts the server as its
	// replica.
	CloneFrom(ctx context.Context, m failover.Member) error
	// Found prepares the server as the first primary of a new cluster. It may be called
	// again after an interruption.
	Found(ctx context.Context) (failover.Found, error)
	// Relay returns the relay that streams the server's WAL; nil for a witness.
	Relay() *relay.Relay
	// LeaseRemaining returns how long the node may still confirm commits.
	LeaseRemaining() time.Duration
}

// witness is the node of a companion without PostgreSQL.
type witness struct {
	start time.Time
	state string // directory of the companion's own files; "" if it is not known
}

// Run implements [Node].
func (w *witness) Run(ctx context.Context) error {
	<-ctx.Done()
	return context.Cause(ctx)
}

// Report implements [Node].
func (w *witness) Report() failover.Report {
	r := failover.Report{Postgres: failover.ServerNone}
	if w.state != "" {
		r.Problems, _ = space.Check("the companion's state directory", w.state)
	}
	return r
}

// Picture implements [Node].
func (w *witness) Picture() failover.Report { return w.Report() }

// Changed implements [Node].
func (w *witness) Changed() <-chan struct{} { return nil }

// Assign implements [Node].
func (w *witness) Assign(failover.Assignment, time.Duration) {}

// Clock implements [Node].
func (w *witness) Clock() time.Duration { return time.Since(w.start) }

const errWitness = "a witness has no PostgreSQL"

// Seal implements [Node].
func (w *witness) Seal(_ context.Context, e failover.Epoch) failover.SealAnswer {
	return failover.SealAnswer{Epoch: e, Err: errWitness}
}

// Prepare implements [Node].
func (w *witness) Prepare(context.Context) error {
	return &api.Error{Code: peer.CodeWitness, Message: errWitness}
}

// Stop implements [Node].
func (w *witness) Stop(_ context.Context, e failover.Epoch) failover.Stopped {
	return failover.Stopped{Epoch: e, Err: errWitness}
}

// Promote implements [Node].
func (w *witness) Promote(_ context.Context, p failover.Promote) failover.Promoted {
	return failover.Promoted{Epoch: p.Epoch, Err: errWitness}
}

// HasData implements [Node].
func (w *witness) HasData() bool { return true }

// CloneFrom implements [Node].
func (w *witness) CloneFrom(context.Context, failover.Member) error { return nil }

// Reinit implements [Node].
func (w *witness) Reinit(context.Context) error {
	return &api.Error{Code: peer.CodeWitness, Message: errWitness}
}

// Found implements [Node].
func (w *witness) Found(context.Context) (failover.Found, error) {
	return failover.Found{}, &api.Error{Code: peer.CodeWitness, Message: errWitness, Hint: "start the first node of a cluster without --witness"}
}

// Relay implements [Node].
func (w *witness) Relay() *relay.Relay { return nil }

// LeaseRemaining implements [Node].
func (w *witness) LeaseRemaining() time.Duration { return 0 }
