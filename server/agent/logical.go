package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/internal/logical"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// logicalSlots connects package logical to the node.
type logicalSlots struct {
	cfg    Config
	pg     *pgctl.Instance
	host   stateReader
	gate   *gate
	checks *checks
	keeper *logical.Keeper

	switchover     atomic.Pointer[begunSwitchover] // nil before the first
	forcedFeedback atomic.Bool                     // hot_standby_feedback is on only because PostgreSQL needs that to copy slots

	port     *logical.Gate
	portConn *sharedConn // to the local server

	upstream *sharedConn   // to the primary
	epoch    atomic.Uint64 // in which upstream was opened
}

func newLogicalSlots(a *Agent) *logicalSlots {
	l := &logicalSlots{cfg: a.cfg, pg: a.pg, host: a, gate: a.gate, checks: a.checks}
	keeping := a.cfg.keeperConfig(a.pg)
	keeping.ConnectPrimary = l.connectForReplication
	l.keeper = logical.NewKeeper(keeping)
	l.portConn = newSharedConn(a.pg.ConnectSafely)
	l.port = logical.NewGate(logical.GateConfig{
		Listen: a.cfg.LogicalListen, Allow: a.cfg.LogicalAllow, Safe: l.safe, Successors: l.successors,
		Ask: l.portConn.do, Connect: a.pg.ConnectSafely, Log: a.log,
	})
	l.upstream = newSharedConn(func(ctx context.Context) (*pgx.Conn, error) {
		as := a.current().assignment
		l.epoch.Store(uint64(as.Epoch))
		return a.cfg.connectMember(ctx, as.Primary.Name)
	})
	return l
}

func (c Config) keeperConfig(pg *pgctl.Instance) logical.Config {
	return logical.Config{
		DataDir: c.DataDir, Exclude: c.ExcludeSlots, Major: pg.Major, Connect: pg.ConnectSafelyTo, Log: c.Log, HoldName: slotOf(logical.HoldPrefix, c.Name),
	}
}

// connectForReplication opens a replication connection to the primary's server.
func (l *logicalSlots) connectForReplication(ctx context.Context, parameters map[string]string) (*replication.Client, error) {
	cfg, err := l.cfg.PeerConn(l.host.current().assignment.Primary, false)
	if err != nil {
		return nil, err
	}
	cfg = cfg.Copy()
	maps.Copy(cfg.RuntimeParams, parameters)
	return replication.Connect(ctx, cfg)
}

// needlessFeedback says which parts of the standby's feedback the primary need not get, because it holds the catalog.
func (l *logicalSlots) needlessFeedback() (xmin, catalogXmin bool) {
	held := l.keeper.HoldsCatalog()
	return held && l.forcedFeedback.Load(), held
}

// logged returns what this companion's copy of the log knows about slots.
func (l *logicalSlots) logged() failover.Slots {
	if l.cfg.State == nil {
		return failover.Slots{}
	}
	return l.cfg.State().Slots
}

// successors returns the names of the other members that a failover may elect.
func (l *logicalSlots) successors() (names []string) {
	for _, m := range l.cfg.State().Members {
		if m.Name != l.cfg.Name && !m.Witness && !m.NoCandidate {
			names = append(names, m.Name)
		}
	}
	return names
}

// lead surveys the slots of the primary of an epoch, as soon as this companion's copy of the log has its start.
func (l *logicalSlots) lead(ctx context.Context, conn *pgx.Conn, epoch failover.Epoch) error {
	s := l.cfg.State()
	if s.Epoch != epoch || s.Phase != failover.PhaseReady {
		return nil
	}
	return l.keeper.Lead(ctx, logical.Primary{Conn: conn, Epoch: epoch, Logged: s.Slots, HasReplicas: len(l.successors()) > 0})
}

// upstreamLimit is the time limit for a session of the primary.
const upstreamLimit = 3 * time.Second

// follow surveys the slots of a standby, also if the primary does not answer.
func (l *logicalSlots) follow(ctx context.Context, own *sharedConn) error {
	node := l.host.current()
	if l.epoch.Load() != uint64(node.assignment.Epoch) {
		l.upstream.close()
	}
	state := l.cfg.State()
	self, _ := state.Member(l.cfg.Name)
	on := logical.Replica{
		Logged: state.Slots, SwitchLSN: state.SwitchLSN, Candidate: self.Candidate(), ForcedFeedback: l.forcedFeedback.Load(),
		Timeline: node.assignment.Timeline, Delayed: l.cfg.delay(node.facts) != "",
		LowDisk: slices.ContainsFunc(l.checks.latest().disks.problems, func(p topology.Problem) bool { return p.Code == "disk_space" }),
	}
	limited, cancel := context.WithTimeoutCause(ctx, upstreamLimit, fmt.Errorf("no session within %v", upstreamLimit))
	defer cancel()
	return own.do(limited, func(conn *pgx.Conn) error {
		on.Conn = conn
		err := l.upstream.do(limited, func(primary *pgx.Conn) error {
			on.Primary = primary
			return l.keeper.Follow(ctx, on)
		})
		if on.Primary == nil {
			return errors.Join(err, l.keeper.Follow(ctx, on))
		}
		return err
	})
}

// copyLimit is how long a switchover waits for the copies of slots on its target.
const copyLimit = 10 * time.Second

// awaitCopies returns an error if the standby would lose a logical slot as the next primary, unless the switchover is forced.
func (l *logicalSlots) awaitCopies(ctx context.Context, own *sharedConn) error {
	if l.cfg.State == nil {
		return nil
	}
	by := time.Now().Add(copyLimit)
	return wait.Until(ctx, slotSurvey/10, func() (bool, error) {
		limited, cancel := context.WithTimeoutCause(ctx, copyLimit, fmt.Errorf("not done within %v", copyLimit))
		defer cancel()
		uncopied, reasons := l.surveyUncopied(limited, own)
		order := l.cfg.State().Switchover
		switch {
		case len(uncopied) == 0:
			return true, nil
		case time.Now().Before(by):
			return false, nil
		case order != nil && order.Force:
			return true, nil
		}
		return false, fmt.Errorf("it would lose the replication slots %s (%s); --force accepts that", strings.Join(uncopied, ", "), strings.Join(reasons, "; "))
	})
}

// surveyUncopied returns the slots that the standby would lose now, and why. After an error, the last survey and the log count.
func (l *logicalSlots) surveyUncopied(ctx context.Context, own *sharedConn) (uncopied, reasons []string) {
	err := l.follow(ctx, own)
	s := l.keeper.State()
	if err == nil || len(s.Uncopied) > 0 {
		return s.Uncopied, s.Reasons
	}
	for _, known := range l.logged().Known {
		if s.Primary || !slices.Contains(s.Slots, known.Name) {
			uncopied = append(uncopied, known.Name)
		}
	}
	return uncopied, []string{"their copies cannot be checked: " + firstLine(err)}
}

// orderLag is how long the primary waits for a switchover to appear in its copy of the log. It still takes writes meanwhile.
const orderLag = 3 * time.Second

// beginSwitchover is called on the primary, just before the target of a switchover checks its copies.
func (l *logicalSlots) beginSwitchover(ctx context.Context) {
	if l.cfg.State == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, orderLag)
	defer cancel()
	wait.Until(ctx, drainPoll, func() (bool, error) { return l.cfg.State().Switchover != nil, nil }) // without it, the switchover counts as not forced
	s := l.cfg.State()
	l.keeper.NoteSwitchover()
	l.switchover.Store(&begunSwitchover{epoch: s.Epoch + 1, force: s.Switchover != nil && s.Switchover.Force})
}

// A begunSwitchover is a switchover for which the primary has been prepared.
type begunSwitchover struct {
	epoch failover.Epoch // that it begins
	force bool
}

// checkNewSlots returns an error if the stopped primary has a slot that the target has not checked, unless the switchover is forced.
func (l *logicalSlots) checkNewSlots(epoch failover.Epoch) error {
	begun := l.switchover.Load()
	if begun == nil || begun.epoch != epoch {
		return nil
	}
	names := l.keeper.NewSinceSwitchover()
	if len(names) > 0 && !begun.force {
		return fmt.Errorf("the replication slots %s were created meanwhile, and would be lost; repeat the switchover", strings.Join(names, ", "))
	}
	l.keeper.ExpectOnNextPrimary(names, epoch)
	return nil
}

// fetch returns the files for the copies that a restart of the standby can add.
func (l *logicalSlots) fetch(ctx context.Context) (files logical.Files, err error) {
	if len(l.keeper.State().Uncopied) == 0 {
		return files, nil
	}
	own, err := l.pg.ConnectSafely(ctx)
	if err != nil {
		return files, err
	}
	defer own.Close(ctx) //nolint:errcheck // it was only queried
	primary, err := l.cfg.connectMember(ctx, l.host.current().assignment.Primary.Name)
	if err != nil {
		return files, err
	}
	defer primary.Close(ctx) //nolint:errcheck // likewise
	return l.keeper.Fetch(ctx, own, primary)
}

// isSwitchover reports whether an epoch has begun with a switchover whose old primary has stopped in order.
func (l *logicalSlots) isSwitchover(epoch failover.Epoch) bool {
	return l.cfg.State != nil && slices.ContainsFunc(l.cfg.State().History, func(t failover.Transition) bool {
		lacksElection := t.To == "" // this copy of the log may be behind
		stoppedInOrder := t.Lossless || lacksElection
		return t.Epoch == epoch && t.Planned && stoppedInOrder
	})
}

// beforePromotion decides which copies the standby keeps as the primary of an epoch.
func (l *logicalSlots) beforePromotion(ctx context.Context, conn *pgx.Conn, epoch failover.Epoch) error {
	if l.isSwitchover(epoch) { // the standby has just asked the primary, and the log may still have a slot that was dropped
		return l.keeper.BeforePromotion(ctx, conn, nil)
	}
	return l.keeper.BeforePromotion(ctx, conn, l.logged().Known)
}

// promoted is called when the standby has become the primary of an epoch, whose timeline begins at fork.
func (l *logicalSlots) promoted(ctx context.Context, epoch failover.Epoch, fork wal.LSN) {
	if l.isSwitchover(epoch) {
		fork = 0
	}
	l.keeper.Promoted(ctx, epoch, fork)
}

// safe returns the end of the WAL that is confirmed, and that a possible successor has. In async, commits do not wait for that.
func (l *logicalSlots) safe() wal.LSN {
	confirmed, _ := l.gate.progress()
	if names := l.successors(); len(names) > 0 {
		return min(confirmed, l.gate.standbys.Quorum(1, names).Flush)
	}
	return confirmed
}

// serveConsumers keeps the port for consumers open while the server is a running primary, until ctx ends.
func (l *logicalSlots) serveConsumers(ctx context.Context) {
	leads := func() bool {
		node := l.host.current()
		return node.state == failover.ServerUp && !node.facts.Recovery && node.assignment.Primary.Name == l.cfg.Name && l.gate.primaryEpoch() == node.assignment.Epoch
	}
	const poll = 50 * time.Millisecond
	for wait.For(ctx, poll) == nil {
		if !leads() {
			continue
		}
		serving, stop := context.WithCancel(ctx)
		var watching sync.WaitGroup
		watching.Go(func() {
			defer stop()
			wait.Until(serving, poll, func() (bool, error) { return !leads(), nil })
		})
		l.port.Serve(serving)
		watching.Wait()
		l.portConn.close()
	}
}
