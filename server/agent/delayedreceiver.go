package agent

import (
	"context"
	"errors"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/internal/walreceiver"
	"github.com/heliosdb/helios/wal"
	"github.com/heliosdb/helios/wal/relay"
)

// A delayedReceiver receives the WAL of a delayed standby in place of its walreceiver. The agent keeps the
// resulting standIn under its own lock, because it is part of the position that a seal reports.
type delayedReceiver struct {
	cfg      Config
	pg       *pgctl.Instance
	host     delayedHost
	relay    *relay.Relay
	promises *promises
	files    *walFiles
}

// A delayedHost is what a delayedReceiver needs from the agent.
type delayedHost interface {
	stateReader
	serverLocker
	changeStandIn(run time.Duration, change func(*standIn))
}

// standInInterval is the time between two checks whether a standby needs its stand-in.
const standInInterval = 200 * time.Millisecond

// errNoStandIn means that the standby needs no stand-in, or may not get WAL at the moment.
var errNoStandIn = errors.New("agent: no stand-in for the walreceiver")

// standInForReceiver receives the WAL of a delayed standby while its walreceiver does not, until ctx ends.
func (d *delayedReceiver) standInForReceiver(ctx context.Context) {
	for wait.For(ctx, wait.Next(standInInterval)) == nil {
		node := d.host.current()
		run := node.process.startedAt
		if !node.needsStandIn(run) {
			continue
		}
		err := d.receiveFor(ctx, run)
		if errors.Is(err, errNoStandIn) || ctx.Err() != nil {
			continue
		}
		d.host.changeStandIn(run, func(s *standIn) {
			s.err = "its companion cannot store WAL for it: " + firstLine(err)
			if errors.Is(err, walreceiver.ErrDisk) {
				s.end = wal.Position{}
			}
		})
		wait.For(ctx, reconcileInterval)
	}
}

// receiveFor finds the end of the standby's WAL, and continues it from this agent's relay. It always
// returns an error.
func (d *delayedReceiver) receiveFor(ctx context.Context, run time.Duration) error {
	node := d.host.current()
	end, passed := node.process.standIn.end, node.facts.position().Compare(node.process.standIn.end) > 0
	if passed { // by a walreceiver, or the files were never read
		var err error
		if end, err = d.pg.ReceivedWAL(ctx); err != nil {
			return err
		}
		d.host.changeStandIn(run, func(s *standIn) { s.end = end })
	}
	if !d.mayStandIn(run) {
		return errNoStandIn
	}
	cfg, err := d.cfg.PeerConn(failover.Member{Name: d.cfg.Name, Companion: d.cfg.RelayAddr}, true)
	if err != nil {
		return err
	}
	cfg.RuntimeParams["application_name"] = d.cfg.Name
	client, err := replication.Connect(ctx, cfg)
	if err != nil {
		return err
	}
	return walreceiver.Receiver{
		Dir:      d.files.dir(),
		Replayed: func() wal.LSN { return d.host.current().facts.Replay },
		Change: func(ctx context.Context, end wal.Position, change func() error) error {
			return d.changeWAL(ctx, run, end, change)
		},
	}.Run(ctx, client, end)
}

// mayStandIn reports whether the standby needs its stand-in, and the relay has the WAL of the last
// primary that was ready. WAL of another timeline may never become part of the cluster's history.
func (d *delayedReceiver) mayStandIn(run time.Duration) bool {
	relayed, promised := d.relay.Replicator().Position(), d.promises.get()
	node := d.host.current()
	relaysCluster := node.assigned && relayed.Timeline == node.assignment.Timeline
	otherIsPrimary := promised.PrimaryEpoch < node.assignment.Epoch
	return node.needsStandIn(run) && relaysCluster && otherIsPrimary
}

// changeWAL changes the standby's pg_wal, so that it has WAL up to end. It waits for promotions, rewinds
// and clones, after which the change is not made.
func (d *delayedReceiver) changeWAL(ctx context.Context, run time.Duration, end wal.Position, change func() error) error {
	if err := d.host.lockServer(ctx); err != nil {
		return err
	}
	defer d.host.unlockServer()
	if !d.pg.Running() || !d.mayStandIn(run) {
		return errNoStandIn
	}
	if err := change(); err != nil {
		return err
	}
	d.host.changeStandIn(run, func(s *standIn) { *s = standIn{end: end} })
	return nil
}
