package demo

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/wait"
)

// standaloneScene is a cluster without companions. The demo promotes a replica itself.
type standaloneScene struct {
	demo    *demo
	cluster *pgtest.Cluster
}

func (s *standaloneScene) start(ctx context.Context) (err error) {
	s.demo.screen.say("starting a primary and two replicas in a temporary directory ...")
	s.cluster, err = pgtest.Start(ctx, pgtest.Options{Replicas: 2})
	return err
}

func (s *standaloneScene) open() (*sql.DB, error) { return sql.Open("helios", s.cluster.DSN()) }
func (s *standaloneScene) close() error           { return s.cluster.Close() }

func (s *standaloneScene) primary(ctx context.Context) (*pgx.Conn, error) {
	return s.cluster.Primary().Connect(ctx)
}

func (s *standaloneScene) ready(context.Context) error {
	s.demo.introduce(s.cluster.DSN(), s.cluster.Primary().Name+", the primary, crashes")
	return nil
}

func (s *standaloneScene) nodes() []demoNode {
	var nodes []demoNode
	for _, n := range s.cluster.Nodes {
		nodes = append(nodes, demoNode{n.Name, n.Addr()})
	}
	return nodes
}

// strike crashes the primary and promotes the replica with the most WAL, like an
// operator.
func (s *standaloneScene) strike(ctx context.Context) error {
	d, old := s.demo, s.cluster.Primary()
	if err := s.crash(ctx, old); err != nil {
		return err
	}
	next, err := s.cluster.BestReplica(ctx)
	if err != nil {
		return err
	}
	d.result.oldReads, d.result.replicaReads = d.readsOn(old.Name), d.readsOn(next.Name)
	if err := s.cluster.Promote(ctx, next); err != nil {
		return err
	}
	promoted := time.Since(d.struck)
	d.screen.say("%s is promoted, %v after the crash", next.Name, promoted.Round(time.Millisecond))
	d.result.Failovers = 1
	d.result.Primaries = []string{old.Name, next.Name}
	d.result.PromotedMS = cli.Milliseconds(promoted)
	return s.cluster.Follow(ctx, next)
}

// lastSilence is the time between the freeze of the primary and its crash.
const lastSilence = 10 * time.Millisecond

// crash kills the primary while writes are in progress, but only after the replicas have received
// every acknowledged write. For this, crash blocks the writers, waits for the replicas, freezes the
// primary, and releases the writers.
func (s *standaloneScene) crash(ctx context.Context, primary *pgtest.Node) error {
	release := s.demo.load.hold()
	defer release()
	if err := s.cluster.WaitCaughtUp(ctx); err != nil {
		return fmt.Errorf("the replicas have not caught up: %w", err)
	}
	if err := s.cluster.Freeze(primary); err != nil {
		return err
	}
	release()
	if err := wait.For(ctx, lastSilence); err != nil {
		return err
	}
	s.demo.screen.say("%s, the primary, crashes: SIGKILL to all its processes, with writes in progress", primary.Name)
	s.demo.struck = time.Now()
	return s.cluster.Kill(primary)
}

// mend does nothing: without companions the old primary does not become a replica.
func (s *standaloneScene) mend(context.Context) error     { return nil }
func (s *standaloneScene) conclude(context.Context) error { return nil }
